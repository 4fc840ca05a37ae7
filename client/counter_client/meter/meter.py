"""Usage metering for billing: counts each event once, debits prepaid credit, reports thresholds.

Queues and webhooks may deliver an event more than once, and a duplicate must not be billed again.
So `Meter.record` writes each event as one atomic batch, with an idempotency key derived from the
event's id. A meter named "tokens" keeps these counters for the customer "acme":

    tokens/acme/claude%402024@1mo     The usage, with one escaped segment for each dimension.
    users/acme/tokens@1mo:unique      The active users.
    credit/acme/balance               The prepaid credit, which all meters share.
    meters/acme/tokens@1mo            The total usage over all dimensions.
    meters/acme/tokens/800@1mo        A *marker*, set to 1 when the threshold 800 is reported.

The first segment of a name is its *root*. The second is always the customer, so that an access
token can be limited to one customer by prefix. Reads also guard against two ways of missing usage:
the meter's `period` may have changed (see periods.py), or another service may have escaped the
customer's id differently, which gives the customer a second *spelling* (see spellings.py).
"""

import hashlib
import logging
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, SupportsIndex

from ..arguments import (
    Id,
    require_time,
    require_type,
    to_acks,
    to_amount,
    to_id,
    to_integer,
    to_list,
    to_str,
)
from ..client import Counters
from ..errors import CounterError, MayHaveCounted, NotCounted, NotSafeYet, OutOfBounds, Refused
from ..names import UNIQUE_SUFFIX, escape_segment, is_unique
from ..values import Bounded, ReadOptions, Time, WriteOptions
from . import spellings
from .periods import Selection
from .spellings import split

log = logging.getLogger("counter_client")

VALID_NAME = re.compile(r"\w[\w.-]*")
RESERVED_NAMES = ("users", "credit", "meters")
MONTH = re.compile("[0-9]{4}-[0-9]{2}")

# For these problem types, the node's error message is replaced with advice in the meter's terms.
ADVICE_BY_PROBLEM = {
    "/problems/key-reused": (
        "this id has been recorded with other values. To correct an event, record the difference "
        "with a new id"
    ),
    "/problems/time-in-future": "`time` or `at` is in the future; check its time zone",
    "/problems/keys-full": (
        "the nodes cannot remember more events: raise --max-idempotency-keys to three times the "
        "number of events in the meter's max_age of {days:g} days"
    ),
    "/problems/key-too-old": (
        "the event is older than the meter's max_age of {days:g} days, so it may have counted "
        "before. If you are sure that it has not, pass the current time as `time`. To bill usage "
        "in its original period, also pass the original time as `at`"
    ),
}

UsageKey = tuple[str, ...]  # A customer, followed by the value of each dimension.


@dataclass(frozen=True)
class Recorded:
    """The result of `Meter.record`.

    Attributes:
        total: The customer's usage in the event's period, over all dimensions. Usage that was
            recorded with another `period` is not included.
        balance: The customer's credit. A negative balance is a debt.
        crossed: The thresholds to notify the customer of, lowest first.
    """

    total: int
    balance: int
    crossed: list[int]


class Meter:
    """Sums one quantity by customer, dimensions and billing period. Thread-safe.

    Ids, customers and the values of dimensions may contain any characters. The meter's name, a
    customer and an event's dimensions must together fit in a counter name of 256 bytes. An
    argument of the wrong type raises TypeError, and nothing is counted.

    Args:
        counters: The client.
        name: What is measured, such as "tokens".
        dimensions: The properties by which usage is broken down, such as ["model"]. They are
            stored by position, so add a new dimension only at the end.
        period: The billing period, such as "1mo" or "1d". If you change it, reads add up the usage
            recorded under the old and the new period, or raise ValueError if that is impossible.
        max_age: How late an event may be delivered, up to 40 days. The nodes keep one idempotency
            key for each event for this long. Drain your queue before you raise `max_age`, because
            an event whose key has already expired would be accepted again.
        acks: How many nodes must have a write before a call returns. The default is 2 if the
            client has several URLs, and otherwise 1.
        durable: Whether a write must also be on disk, which requires nodes with --data.
    """

    def __init__(
        self,
        counters: Counters,
        name: str,
        *,
        dimensions: Sequence[str] = (),
        period: str = "1mo",
        max_age: timedelta = timedelta(days=4),
        acks: int | None = None,
        durable: bool = True,
    ) -> None:
        require_type("name", name, str)
        period = to_str("period", period)
        require_type("max_age", max_age, timedelta)
        require_type("durable", durable, bool)
        if not VALID_NAME.fullmatch(name) or name in RESERVED_NAMES:
            raise ValueError(f"name the meter with one word other than {', '.join(RESERVED_NAMES)}")
        # A member of a (str, Enum) may format as "Unit.TOKENS". Earlier versions have recorded its
        # usage under that label, so using its value now would leave that usage out of the invoice.
        if f"{name}" != name:
            advice = "name it in the same way in all of your programs"
            value = to_str("name", name)
            log.warning("the meter %s does not share its usage with %r; %s", name, value, advice)
        if not isinstance(dimensions, list | tuple):
            raise TypeError('pass the dimensions as a list, such as ["model"]')
        for dimension in dimensions:
            require_type("dimensions", dimension, str)
        if acks is None:
            acks = min(2, len(counters.servers))

        self._counters = counters
        self._name = name
        self._dimensions = list(dimensions)
        self._period = period
        self._max_age = max_age
        self._write_options = WriteOptions(acks=to_acks(to_integer("acks", acks)), durable=durable)

    def record(
        self,
        event_id: Id,
        customer: str,
        amount: SupportsIndex,
        *,
        time: datetime,
        dimensions: Mapping[str, str] | None = None,
        user: str | None = None,
        cost: SupportsIndex = 0,
        thresholds: Iterable[SupportsIndex] = (),
        at: Time | None = None,
    ) -> Recorded:
        """Count an event's usage and debit its cost, atomically and once.

        After any `CounterError` other than `Refused`, repeat the call. It will not count twice.

        Args:
            event_id: An id that is unique among this customer's events for this meter. Integers and
                UUIDs are converted to text, so 7 and "7" are the same id.
            customer: Who is billed.
            amount: How much was used. A refund is negative.
            time: When the event happened, with a time zone.
            dimensions: A value for each of the meter's dimensions.
            user: Someone to count among the customer's active users.
            cost: How much credit to debit, even if the balance then becomes negative. To give
                credit back with a refund, make this negative too.
            thresholds: Usage totals to watch for. Each one that is reached appears in `crossed`
                once per customer and period, but may repeat while a node is failing or rejoining.
            at: A time within the period to bill. The default is `time`.

        Raises:
            Refused: The event is invalid or older than `max_age`, or its id has been recorded
                with other values.
        """
        key = _create_key(self._name, customer, to_id("event_id", event_id))
        amount = to_amount("amount", amount)
        cost = to_amount("cost", cost)
        checked_thresholds = {
            to_integer("thresholds", each) for each in to_list("thresholds", thresholds)
        }
        if at is None:
            at = time
        else:
            require_time("at", at)
        total_name = self._total_name(customer)
        balance_name = _balance_name(customer)

        # If the nodes use access tokens, an idempotency key is scoped by the batch's alphabetically
        # first counter. So include the balance even if the cost is 0. Otherwise the same event,
        # sent with and without a cost, could fall into two scopes and count twice.
        batch: dict[str, int | str] = {
            self._usage_name(customer, dimensions or {}): amount,
            total_name: amount,
            balance_name: -cost,
        }
        if user is not None:
            require_type("user", user, str)
            batch[f"{_prefix('users', customer)}{self._name}@{self._period}{UNIQUE_SUFFIX}"] = user

        counts = self._write_once(batch, key=key, time=time, at=at)
        total = counts[total_name]
        reached = {threshold for threshold in checked_thresholds if threshold <= total}
        crossed = self._claim_thresholds(customer, reached, at)
        return Recorded(total=total, balance=counts[balance_name], crossed=crossed)

    def usage(self, customer: str | None = None, *, at: Time) -> dict[UsageKey, int]:
        """Return a period's usage, such as {("acme", "large"): 1200}, leaving out zeros.

        The result includes what every known node has counted, so the call fails while one is down.

        Args:
            customer: Whose usage to return. The default is every customer.
            at: A time within the period, or a month such as "2026-11". A daily meter adds up the
                days of that month.

        Raises:
            Refused: The access token may not read all of that usage, or the listed nodes have not
                discovered each other.
            ValueError: Usage recorded under another `period` straddles this period's boundary or
                has partly expired, or another service has encoded a customer differently.
        """
        return self._fit_to_dimensions(self._read_usage(customer, at))

    def late_usage(
        self, invoiced: Mapping[UsageKey, int], *, at: Time, erased: Iterable[str] = ()
    ) -> dict[UsageKey, int]:
        """Return a period's current usage minus what was invoiced for it, leaving out zeros.

        A late event is positive, and a late refund or a downward correction is negative.

        Args:
            invoiced: What all customers have been billed for the period, including earlier late
                usage, in the form that `usage` returns.
            at: The period, as for `usage`.
            erased: The customers that you have erased since the invoice. Their missing usage is
                expected, and is not reported as a refund.

        Raises:
            ValueError: An invoiced customer has vanished but is not in `erased`, or is in `erased`
                but has usage.
        """
        invoiced = self._fit_to_dimensions(_check_invoiced(invoiced))
        erased = set(to_list("erased", erased))
        for customer in erased:
            require_type("erased", customer, str)

        stored = self._read_usage(None, at)
        _check_erasures(invoiced=_customers(invoiced), stored=_customers(stored), erased=erased)

        late = Counter(self._fit_to_dimensions(stored))
        late.subtract({key: amount for key, amount in invoiced.items() if key[0] not in erased})
        return {key: change for key, change in sorted(late.items()) if change}

    def active_users(self, *, at: Time) -> dict[str, int]:
        """Return each customer's number of distinct users in a period. `at` is as for `usage`.

        A number above 10,000 is an estimate within about 2%. The call fails while a known node is
        down.

        Raises:
            ValueError: The meter's `period` has changed during this period, or another service has
                encoded a customer differently.
        """
        selection = Selection(self._counters, "users/", match=f"users/*/{self._name}")
        own_width = self._period + UNIQUE_SUFFIX
        counts = selection.read(window=own_width, **self._period_options(at))
        self._require_readable("users/")
        widths = {
            width: name for width, name in selection.list_widths().items() if is_unique(width)
        }
        if widths.keys() - {own_width}:
            counts = selection.read_across_widths(widths, self._width_to_read(at), at)
        spellings.require_one_spelling_each(counts)

        users = {}
        for name, count in counts.items():
            _, customer, _ = split(name)
            if count and customer in users:
                problem = f"{customer} has users from before and after a change of `period`"
                raise ValueError(
                    f"{problem}; adding them up could count a user twice, so read the counters"
                    " under users/ separately"
                )
            if count:
                users[customer] = count
        return users

    def add_credit(
        self,
        payment_id: Id,
        customer: str,
        amount: SupportsIndex,
        *,
        time: datetime,
        strict: bool = False,
    ) -> int:
        """Add a payment made at `time` to a customer's credit, and return the new balance.

        Each `payment_id` counts once per customer. With `strict`, `spend_credit` can immediately
        spend the payment at any node.
        """
        require_type("strict", strict, bool)
        name = _balance_name(customer)
        key = _create_key("credit", customer, to_id("payment_id", payment_id))
        batch = {name: to_amount("amount", amount)}
        return self._write_once(batch, key=key, time=time, strict=strict)[name]

    def spend_credit(
        self, order_id: Id, customer: str, cost: SupportsIndex, *, time: datetime
    ) -> int:
        """Debit a customer's credit once, unless it would go below 0, and return the balance.

        This is a strict write, so orders at different nodes cannot spend the same credit. After any
        `CounterError` other than `Refused`, repeat the call.

        Args:
            order_id: Identifies the order among this customer's orders for this meter.
            customer: Who pays.
            cost: How much credit to debit. It must not be negative.
            time: When the order was placed, with a time zone.

        Raises:
            OutOfBounds: There is too little credit. Nothing is debited, and `count` is the balance.
            ValueError: Another service has encoded this customer differently.
        """
        cost = to_amount("cost", cost)
        if cost < 0:
            raise ValueError("`cost` is negative; to give credit back, call add_credit()")
        name = _balance_name(customer)
        key = _create_key(f"credit:{self._name}", customer, to_id("order_id", order_id))
        self._require_usual_spelling("credit", customer)
        batch = {name: Bounded(amount=-cost, min=0)}
        return self._write_once(batch, key=key, time=time, strict=True)[name]

    def balance(self, customer: str, *, fresh: bool = False) -> int:
        """Return a customer's credit, which all meters share. A negative balance is a debt.

        Args:
            customer: Whose credit to return.
            fresh: Include the latest writes at all known nodes, and fail while one is down.

        Raises:
            ValueError: Another service has encoded this customer differently.
        """
        require_type("fresh", fresh, bool)
        name = _balance_name(customer)
        self._require_usual_spelling("credit", customer, fresh=fresh)
        return self._counters.count(name, fresh=fresh)

    def erase_customer(self, customer: str) -> None:
        """Delete a customer's usage, users and credit, for every meter and every period.

        The call fails while a known node is down. It is safe to repeat.
        """
        meters = {self._name}
        for name in self._list_counters("meters", customer):
            _, _, meter, *_ = split(name)
            meters.add(meter)

        # Delete the root "meters" last. It is where the loop above finds the customer's other
        # meters, so a retry after an interruption still needs it.
        for root in (*meters, "users", "credit", "meters"):
            for name in self._list_counters(root, customer):
                self._counters.delete(name, **self._write_options)

        # "Bolt+Ltd" may be a spelling of "Bolt Ltd" or a different customer. Such ambiguous
        # counters were not deleted. For them, this check logs a warning instead of raising.
        self._require_usual_spelling("meters", customer, fresh=True)

    def _read_usage(self, customer: str | None, at: Time) -> dict[UsageKey, int]:
        """Return a period's usage with its stored dimensions, including totals refunded to 0."""
        prefix = f"{self._name}/" if customer is None else _prefix(self._name, customer)
        selection = Selection(self._counters, prefix)
        options: dict[str, Any] = {"window": self._period, **self._period_options(at)}
        counts = selection.read(**options)
        self._require_readable(prefix)

        if widths := self._list_changed_periods(selection, customer):
            counts = selection.read_across_widths(widths, self._width_to_read(at), at)
            options = {"fresh": True}  # Search all widths for other spellings, not just one.
            if len({name.partition("@")[2] for name, count in counts.items() if count}) > 1:
                log.warning(
                    "adding up usage that was recorded per %s; if two meters record the same"
                    " events, this total is too high, so give them different names",
                    " and ".join(sorted(widths)),
                )

        if customer is None:
            spellings.require_one_spelling_each(counts)
        else:
            self._require_usual_spelling(self._name, customer, **options)

        usage: dict[UsageKey, int] = {}
        for name, amount in counts.items():  # Add up the different spellings of a dimension.
            key = tuple(split(name)[1:])
            usage[key] = usage.get(key, 0) + amount
        return usage

    def _list_changed_periods(self, usage: Selection, customer: str | None) -> dict[str, str]:
        """Map each `period` that usage was recorded with to the name of one such counter.

        The result is empty if the meter's current `period` is the only one.
        """
        if usage.list_widths().keys() <= {self._period}:
            return {}

        # Some counter under the usage prefix has a width (the 1d of @1d) other than `period`, but
        # it may belong to an unrelated program. Only a meter writes the totals under meters/, so
        # check their widths instead.
        if customer is None:
            totals = Selection(self._counters, "meters/", match=f"meters/*/{self._name}")
        else:
            totals = Selection(self._counters, self._total_prefix(customer))
        self._require_readable(totals.prefix)
        widths = totals.list_widths()
        return {} if widths.keys() <= {self._period} else widths

    def _require_usual_spelling(self, root: str, customer: str, **options: Any) -> None:
        """Raise ValueError if a counter under `root` spells the customer in an unusual way."""
        spellings.require_usual_spelling(customer, self._list_similar(root, customer, **options))

    def _list_similar(self, root: str, customer: str, **options: Any) -> list[str]:
        """Return the counters that might spell `customer` differently. Takes `ReportOptions`."""
        names: list[str] = []
        for beginning in spellings.list_other_beginnings(customer):
            try:
                counts = self._counters.counts(f"{root}/{beginning}", **options)
                names += [name for name, _ in counts]
            except Refused as error:
                # An access token that is limited to one customer may not search other prefixes.
                if error.status not in (401, 403):
                    raise
        return names

    def _require_readable(self, prefix: str) -> None:
        """Raise `Refused` unless the access token may read every counter under `prefix`.

        The nodes omit unreadable counters from a report, which would make an invoice incomplete.
        """
        if not self._counters.may_read(prefix):
            raise Refused(f"this token may read only part of {prefix}; use one that may read all")

    def _period_options(self, at: Time) -> ReadOptions:
        """Return the options for a fresh read of one period, or of all the days in a month."""
        require_time("at", at)
        if self._width_to_read(at) != self._period:
            in_next_month = datetime.fromisoformat(f"{at}-01") + timedelta(days=31)
            return ReadOptions(start=at, end=f"{in_next_month:%Y-%m}", fresh=True)
        return ReadOptions(at=at, fresh=True)

    def _width_to_read(self, at: Time) -> str:
        """Return the meter's period, or "1mo" if a daily meter is asked for a whole month."""
        is_month = isinstance(at, str) and MONTH.fullmatch(at)
        return "1mo" if self._period == "1d" and is_month else self._period

    def _fit_to_dimensions(self, usage: Mapping[UsageKey, int]) -> dict[UsageKey, int]:
        """Regroup usage by the meter's current dimensions, and drop zeros.

        Usage may predate a change of dimensions. Missing values become "", and extra ones are cut.
        """
        fitted: dict[UsageKey, int] = {}
        for (customer, *values), amount in usage.items():
            values += [""] * len(self._dimensions)
            key = (customer, *values[: len(self._dimensions)])
            fitted[key] = fitted.get(key, 0) + amount
        return {key: amount for key, amount in fitted.items() if amount}

    def _write_once(
        self,
        batch: Mapping[str, int | str | Bounded],
        *,
        key: str,
        time: datetime,
        at: Time | None = None,
        strict: bool = False,
    ) -> dict[str, int]:
        """Apply a batch at most once, and return the new counts.

        The idempotency key is dated with the event's `time`, and has `max_age` as its TTL. So a
        duplicate is either recognized or, once its key has been forgotten, refused as too old.
        """
        require_type("time", time, datetime)
        if time.utcoffset() is None:
            raise ValueError("`time` needs a time zone, as in datetime.now(timezone.utc)")

        options = self._write_options | WriteOptions(
            key=key, key_ttl=self._max_age.total_seconds(), key_time=time, strict=strict
        )
        try:
            return self._counters.increment_many(batch, at=at, **options)
        except CounterError as error:
            if advice := ADVICE_BY_PROBLEM.get(error.type):
                error.args = (advice.format(days=self._max_age / timedelta(days=1)),)
            raise

    def _claim_thresholds(self, customer: str, reached: set[int], at: Time) -> list[int]:
        """Return the thresholds in `reached` that no other call has reported, lowest first.

        Concurrent calls can reach the same threshold, but only one should report it. So a call must
        first *claim* the threshold, by incrementing its marker counter with max=1.

        A call works downward from the highest threshold, and stops at the first one that is already
        claimed, because whoever claimed it also handles the lower ones. For example, if call A has
        claimed 800 and call B reaches 500, 800 and 1000, B claims 1000 and leaves 500 to A.
        """
        crossed = []
        for threshold in sorted(reached, reverse=True):
            try:
                if not self._claim(self._marker_name(customer, threshold), at):
                    break
            except NotCounted as error:
                log.warning(
                    "cannot mark the threshold %d as reported, so it may be late or repeated: %s",
                    threshold,
                    error,
                )
                if threshold == max(reached):
                    return []  # The customer's next event will try again.
                # Later events stop at the highest threshold, which has been claimed, and so will
                # not retry this one. Report it now, even without a claim.
            crossed.append(threshold)
        return sorted(crossed)

    def _claim(self, marker: str, at: Time) -> bool:
        """Try to increment a marker from 0 to 1, and return whether this call may have done so.

        Raises:
            NotCounted: No node is available, or the nodes have no capacity for the counter.
        """
        try:
            self._counters.increment(marker, max=1, at=at, **self._write_options)
        except OutOfBounds:
            return False
        except (MayHaveCounted, NotSafeYet) as error:
            # The claim is unconfirmed. A duplicate notification is better than none, so assume that
            # it succeeded, unless a node responded that the marker was already set.
            return not isinstance(error.__cause__, OutOfBounds)
        return True

    def _list_counters(self, root: str, customer: str) -> list[str]:
        """Return a customer's counters under a root, however they are percent-encoded."""
        names = [name for name, _ in self._counters.counts(_prefix(root, customer), fresh=True)]
        names += self._list_similar(root, customer, fresh=True)
        return [name for name in dict.fromkeys(names) if split(name)[1] == customer]

    def _usage_name(self, customer: str, dimensions: Mapping[str, str]) -> str:
        require_type("dimensions", dimensions, Mapping)
        if set(dimensions) != set(self._dimensions):
            raise ValueError(f"pass the dimensions {self._dimensions}, not {list(dimensions)}")
        for dimension, value in dimensions.items():
            require_type(dimension, value, str)
        path = "/".join(escape_segment(dimensions[dimension]) for dimension in self._dimensions)
        return f"{_prefix(self._name, customer)}{path}@{self._period}"

    def _total_name(self, customer: str) -> str:
        return self._total_prefix(customer) + self._period

    def _total_prefix(self, customer: str) -> str:
        return f"{_prefix('meters', customer)}{self._name}@"

    def _marker_name(self, customer: str, threshold: int) -> str:
        return f"{_prefix('meters', customer)}{self._name}/{threshold}@{self._period}"


def _check_invoiced(invoiced: Mapping[UsageKey, int]) -> dict[UsageKey, int]:
    """Check the types in the `invoiced` argument, and convert its amounts to int."""
    require_type("invoiced", invoiced, Mapping)
    for key in invoiced:
        require_type("invoiced key", key, tuple)
        for part in key:
            require_type("invoiced customer or dimension", part, str)
    return {key: to_integer("invoiced amount", amount) for key, amount in invoiced.items()}


def _check_erasures(*, invoiced: set[str], stored: set[str], erased: set[str]) -> None:
    """Raise ValueError unless each invoiced customer is either stored or erased, and not both."""
    if vanished := invoiced - stored - erased:
        raise ValueError(
            f"no usage is stored for the invoiced customers {sorted(vanished)}. Check `at`. If you"
            " have erased them, list them in `erased`. If you have reset their usage to 0, refund"
            " them in full, and remove them from `invoiced`"
        )
    if returned := invoiced & stored & erased:
        raise ValueError(
            f"the erased customers {sorted(returned)} have usage; erase them again, or if they"
            " were never erased, remove them from `erased`"
        )


def _customers(usage: Mapping[UsageKey, int]) -> set[str]:
    return {customer for customer, *_dimensions in usage}


def _balance_name(customer: str) -> str:
    return f"{_prefix('credit', customer)}balance"


def _prefix(root: str, customer: str) -> str:
    """Return the start of a customer's counter names, such as "tokens/acme/"."""
    require_type("customer", customer, str)
    if not customer:
        raise ValueError("the customer is empty; pass the customer's id")
    return f"{root}/{escape_segment(customer)}/"


def _create_key(root: str, customer: str, event_id: str) -> str:
    """Return an idempotency key: the SHA-256 of a text such as "tokens/acme/event-1"."""
    text = f"{_prefix(root, customer)}{event_id}"
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()
