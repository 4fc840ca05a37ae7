"""Detects customer ids that another service has escaped differently from `Meter`.

A meter's counter names contain the customer as their second segment, as in tokens/org:7/large@1mo.
Services in other languages may write to the same meter, but their URL encoders escape different
characters. So one customer can end up with several *spellings*:

    org:7      the *usual* spelling, which `Meter` writes with escape_segment()
    org%3A7    the same customer, from JavaScript's encodeURIComponent()

To the nodes these are unrelated counters, so reading only one would silently miss some usage. The
checks here raise ValueError instead, and refer the operator to the manual to merge the counters.
"""

import logging
import re
from collections import Counter
from collections.abc import Iterable
from typing import Any
from urllib.parse import unquote

from ..client import Counters
from ..errors import Refused
from ..names import escape_segment, strip_window

log = logging.getLogger("counter_client")

ENCODABLE = re.compile(r"[^A-Za-z0-9._-]")  # No common encoder changes the other characters.
ADVICE = 'see "Merge two spellings of a customer" in docs/guides/meter-maintenance.md'


def split(name: str) -> list[str]:
    """Return a name's unescaped segments: ["tokens", "org:7", "a"] for "tokens/org%3A7/a@1mo".

    Raises ValueError if the customer's segment does not decode as UTF-8.
    """
    _require_valid_customer(name)
    return [_unescape_if_valid(segment) for segment in strip_window(name).split("/")]


def require_no_other_spelling(counters: Counters, root: str, customer: str, **options: Any) -> None:
    """Search the nodes, and raise ValueError if a counter spells `customer` in an unusual way.

    `root` is the first segment of the names to search, and `options` are `ReportOptions`.
    """
    _require_usual_spelling(customer, list_similar(counters, root, customer, **options))


def list_similar(counters: Counters, root: str, customer: str, **options: Any) -> list[str]:
    """Return the counters that might spell `customer` differently. Takes `ReportOptions`."""
    names: list[str] = []
    for beginning in list_other_beginnings(customer):
        try:
            counts = counters.counts(f"{root}/{beginning}", **options)
            names += [name for name, _ in counts]
        except Refused as error:
            # An access token that is limited to one customer may not search other prefixes.
            if error.status not in (401, 403):
                raise
    return names


def list_other_beginnings(customer: str) -> list[str]:
    """Return the prefixes to search for other spellings: ["org%"] for "org:7", [] for "acme".

    Each prefix is the usual spelling up to a character that another encoder may treat differently,
    followed by the start of what that encoder would write.
    """
    # An encoder treats every occurrence of a character alike, so only the first occurrence can be
    # where two spellings diverge. Encoders also treat all non-ASCII characters alike.
    first_positions: dict[str, int] = {}
    for match in ENCODABLE.finditer(customer):
        kind = match[0] if match[0].isascii() else "non-ASCII"
        first_positions.setdefault(kind, match.start())

    beginnings = []
    for position in first_positions.values():
        head = escape_segment(customer[:position])
        character = customer[position]
        escaped = escape_segment(character)
        if escaped == character:
            beginnings.append(f"{head}%")  # `Meter` does not escape this character, but others may.
        elif escaped != escaped.lower():
            beginnings.append(head + escaped.lower())  # .NET writes %2f for %2F.
        if character == " ":
            beginnings.append(f"{head}+")  # Form encoders, like Java's, write + for a space.
    return beginnings


def _require_usual_spelling(customer: str, names: Iterable[str]) -> None:
    """Raise ValueError if any of the counter `names` has an unusual spelling of `customer`.

    The exception is a spelling that is also the usual one of a different customer, which only logs
    a warning. "Bolt+Ltd" may be Java's encoding of "Bolt Ltd", but it may also be a separate
    customer whose id contains a plus sign.
    """
    usual = escape_segment(customer)
    for name in names:
        _require_valid_customer(name)
        spelling = _customer_segment(name)
        if spelling == usual or customer not in _decode_both_ways(spelling):
            continue
        could_be_from_meter = spelling == escape_segment(_unescape(spelling))
        if not could_be_from_meter:
            raise ValueError(f"{name} spells the customer {usual} differently; {ADVICE}")
        log.warning(
            "%s is not counted for the customer %s; if it should be, %s", name, usual, ADVICE
        )


def require_one_spelling_each(names: Iterable[str]) -> None:
    """Raise ValueError if the counter `names` include two spellings of the same customer.

    Adding up both spellings could bill an event twice. The event's idempotency key is derived from
    the spelling, so if two services delivered the same event, it may have counted under both. As in
    _require_usual_spelling(), an ambiguous "+" only logs a warning.
    """
    name_by_spelling = {_customer_segment(name): name for name in names}
    for name in name_by_spelling.values():
        _require_valid_customer(name)

    spelling_counts = Counter(map(_unescape, name_by_spelling))
    for spelling, name in name_by_spelling.items():
        literally, with_spaces = _decode_both_ways(spelling)
        if spelling_counts[literally] > 1:
            _require_usual_spelling(literally, [name])
        if with_spaces != literally and with_spaces in spelling_counts:
            _require_usual_spelling(with_spaces, [name])


def _decode_both_ways(spelling: str) -> tuple[str, str]:
    """Decode a segment twice: with "+" as a literal plus sign, and with "+" as a space."""
    return _unescape(spelling), _unescape(spelling.replace("+", " "))


def _unescape(segment: str) -> str:
    return unquote(segment, errors="surrogatepass")


def _unescape_if_valid(segment: str) -> str:
    """Unescape a segment, or return it unchanged if it is not UTF-8, such as the Latin-1 caf%E9.

    Raising an error for one such dimension would block the invoices of all the other customers.
    """
    try:
        return _unescape(segment)
    except UnicodeError:
        return segment


def _require_valid_customer(name: str) -> None:
    """Raise ValueError if a name's customer is not UTF-8, since it cannot be identified.

    For example, caf%E9 is Latin-1, and may hold usage that is missing from the invoice of "café".
    """
    try:
        _unescape(_customer_segment(name))
    except UnicodeError:
        raise ValueError(f"{name} does not spell its customer in UTF-8; {ADVICE}") from None


def _customer_segment(name: str) -> str:
    _root, _, rest = strip_window(name).partition("/")
    return rest.partition("/")[0]
