"""The names of a meter's counters, and the idempotency keys of its events.

A meter named "tokens" keeps these counters for the customer "acme":

    tokens/acme/claude%402024@1mo     The usage, with one escaped segment for each dimension.
    users/acme/tokens@1mo:unique      The active users.
    credit/acme/balance               The prepaid credit, which all meters share.
    meters/acme/tokens@1mo            The total usage over all dimensions.
    meters/acme/tokens/800@1mo        A *marker*, set to 1 when the threshold 800 is reported.

The first segment of a name is its *root*. The second is always the customer, so that an access
token can be limited to one customer by prefix.
"""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass

from ..arguments import require_type
from ..names import UNIQUE_SUFFIX, escape_segment

SHARED_ROOTS = ("users", "credit", "meters")  # Every meter writes under these.


@dataclass(frozen=True)
class Schema:
    """The settings of a meter that determine the names of its counters.

    Attributes:
        name: The meter's name, such as "tokens", which is the root of its usage.
        dimensions: The properties by which usage is broken down, in the order of their segments.
        period: The billing period, such as "1mo", which is the width of the counters' windows.
    """

    name: str
    dimensions: list[str]
    period: str

    def usage_name(self, customer: str, dimensions: Mapping[str, str]) -> str:
        """Return the counter for an event's usage. Raises ValueError if its dimensions differ."""
        require_type("dimensions", dimensions, Mapping)
        if set(dimensions) != set(self.dimensions):
            raise ValueError(f"pass the dimensions {self.dimensions}, not {list(dimensions)}")
        for dimension, value in dimensions.items():
            require_type(dimension, value, str)
        path = "/".join(escape_segment(dimensions[dimension]) for dimension in self.dimensions)
        return f"{customer_prefix(self.name, customer)}{path}@{self.period}"

    def users_name(self, customer: str) -> str:
        return f"{customer_prefix('users', customer)}{self.name}@{self.period}{UNIQUE_SUFFIX}"

    def total_name(self, customer: str) -> str:
        return self.total_prefix(customer) + self.period

    def total_prefix(self, customer: str) -> str:
        """Return the prefix of a customer's totals of any period, such as "meters/acme/tokens@"."""
        return f"{customer_prefix('meters', customer)}{self.name}@"

    def marker_name(self, customer: str, threshold: int) -> str:
        return f"{customer_prefix('meters', customer)}{self.name}/{threshold}@{self.period}"


def balance_name(customer: str) -> str:
    return f"{customer_prefix('credit', customer)}balance"


def customer_prefix(root: str, customer: str) -> str:
    """Return the start of a customer's counter names, such as "tokens/acme/"."""
    require_type("customer", customer, str)
    if not customer:
        raise ValueError("the customer is empty; pass the customer's id")
    return f"{root}/{escape_segment(customer)}/"


def create_key(root: str, customer: str, event_id: str) -> str:
    """Return an idempotency key: the SHA-256 of a text such as "tokens/acme/event-1"."""
    text = f"{customer_prefix(root, customer)}{event_id}"
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()
