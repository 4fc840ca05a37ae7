"""The names of a meter's counters, and the other ways in which a program may have spelled them.

`Meter` spells the customer "org:7" as it is. A service that encodes with encodeURIComponent()
writes "org%3A7" instead, which to the nodes is another counter. A read must not overlook that one.
"""

import re
from collections.abc import Iterable
from urllib.parse import unquote, unquote_plus

from .names import escape_name, strip_window

ENCODABLE = re.compile(r"[^A-Za-z0-9._-]")  # No common encoder changes the other characters.
ADVICE = "make every service encode names as the metering guide shows, and then move these counts"


def escape_segment(text: str) -> str:
    """Turn any text into a single segment of a counter name."""
    return escape_name(text).replace("/", "%2F")


def split(name: str) -> list[str]:
    """Return the unescaped segments of a counter name, without its window."""
    return [unquote(segment, errors="surrogatepass") for segment in strip_window(name).split("/")]


def list_other_beginnings(customer: str) -> list[str]:
    """Return how other spellings of a customer begin: ["org%"] for "org:7", and [] for "acme"."""
    # An encoder treats a character alike wherever it occurs, and all of those beyond ASCII alike.
    first_positions: dict[str, int] = {}
    for match in ENCODABLE.finditer(customer):
        kind = match[0] if match[0].isascii() else "non-ASCII"
        first_positions.setdefault(kind, match.start())

    beginnings = [f"{escape_segment(customer[:end])}%" for end in first_positions.values()]
    if " " in customer:  # Encoders for HTML forms, as in Java and Go, write a space as +.
        beginnings.append(f"{escape_segment(customer[: first_positions[' ']])}+")
    return beginnings


def require_usual_spelling(customer: str, names: Iterable[str]) -> None:
    """Raise ValueError if one of some counters is the customer's, but spells it in another way."""
    usual = escape_segment(customer)
    for name in names:
        spelling = _customer_segment(name)
        if spelling != usual and customer in (unquote(spelling), unquote_plus(spelling)):
            raise ValueError(f"{name} spells the customer {usual} differently; {ADVICE}")


def require_one_spelling_each(names: Iterable[str]) -> None:
    """Raise ValueError if some counters spell one customer in two ways.

    Adding them up would be a guess. An event's idempotency key includes the spelling, so an event
    that two services have delivered may have counted under both.
    """
    spellings: dict[str, str] = {}  # by customer
    for name in names:
        spelling = _customer_segment(name)
        customer = unquote(spelling, errors="surrogatepass")
        first = spellings.setdefault(customer, spelling)
        if spelling != first:
            raise ValueError(f"{name} spells the customer {first} differently; {ADVICE}")


def _customer_segment(name: str) -> str:
    _root, _, rest = strip_window(name).partition("/")
    return rest.partition("/")[0]
