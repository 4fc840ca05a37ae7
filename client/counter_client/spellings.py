"""The names of a meter's counters, and the other ways in which a program may have spelled them.

`Meter` spells the customer "org:7" as it is. A service that encodes with encodeURIComponent()
writes "org%3A7" instead, which to the nodes is another counter. A read must not overlook that one.
"""

import logging
import re
from collections import Counter
from collections.abc import Iterable
from urllib.parse import unquote

from .names import escape_name, strip_window

log = logging.getLogger("counter_client")

ENCODABLE = re.compile(r"[^A-Za-z0-9._-]")  # No common encoder changes the other characters.
ADVICE = 'see "Merge two spellings of a customer" in docs/runbook.md'


def escape_segment(text: str) -> str:
    """Turn any text into a single segment of a counter name."""
    return escape_name(text).replace("/", "%2F")


def split(name: str) -> list[str]:
    """Return the unescaped segments of a counter name, without its window. Raises ValueError."""
    _require_valid_customer(name)
    return [_unescape_if_valid(segment) for segment in strip_window(name).split("/")]


def list_other_beginnings(customer: str) -> list[str]:
    """Return how other spellings of a customer begin: ["org%"] for "org:7", and [] for "acme"."""
    # A spelling differs where a character first occurs, or not at all for that character. Encoders
    # treat all characters beyond ASCII in the same way, so the first of those stands for the rest.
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
            beginnings.append(f"{head}%")
        elif escaped != escaped.lower():
            beginnings.append(head + escaped.lower())  # .NET writes %2f for %2F.
        if character == " ":
            beginnings.append(f"{head}+")  # as in HTML forms, which Java and Go follow
    return beginnings


def require_usual_spelling(customer: str, names: Iterable[str]) -> None:
    """Raise ValueError if one of some counters is the customer's, but spells it in another way.

    A spelling that `Meter` itself could have written gets only a warning. "Bolt+Ltd" may be how
    Java encodes "Bolt Ltd", but it may also be a customer in its own right.
    """
    usual = escape_segment(customer)
    for name in names:
        _require_valid_customer(name)
        spelling = _customer_segment(name)
        if spelling == usual or customer not in _list_meanings(spelling):
            continue
        could_be_from_meter = spelling == escape_segment(_unescape(spelling))
        if not could_be_from_meter:
            raise ValueError(f"{name} spells the customer {usual} differently; {ADVICE}")
        log.warning(
            "%s is not counted for the customer %s; if it should be, %s", name, usual, ADVICE
        )


def require_one_spelling_each(names: Iterable[str]) -> None:
    """Raise ValueError if some counters spell one customer in two ways.

    Adding them up would be a guess. An event's idempotency key includes the spelling, so an event
    that two services have delivered may have counted under both.
    """
    name_by_spelling = {_customer_segment(name): name for name in names}
    for name in name_by_spelling.values():
        _require_valid_customer(name)

    customers = Counter(map(_unescape, name_by_spelling))
    for spelling, name in name_by_spelling.items():
        literally, with_spaces = _list_meanings(spelling)
        if customers[literally] > 1:
            require_usual_spelling(literally, [name])
        if with_spaces != literally and with_spaces in customers:
            require_usual_spelling(with_spaces, [name])


def _list_meanings(spelling: str) -> tuple[str, str]:
    """Return what a segment means if a + stands for itself, and if it stands for a space."""
    return _unescape(spelling), _unescape(spelling.replace("+", " "))


def _unescape(segment: str) -> str:
    return unquote(segment, errors="surrogatepass")


def _unescape_if_valid(segment: str) -> str:
    """Leave a dimension such as caf%E9 as it is, so that it blocks no other customer's invoice."""
    try:
        return _unescape(segment)
    except UnicodeError:
        return segment


def _require_valid_customer(name: str) -> None:
    """Raise ValueError for a customer such as caf%E9, whose usage may be missing from "café"."""
    try:
        _unescape(_customer_segment(name))
    except UnicodeError:
        raise ValueError(f"{name} does not spell its customer in UTF-8; {ADVICE}") from None


def _customer_segment(name: str) -> str:
    _root, _, rest = strip_window(name).partition("/")
    return rest.partition("/")[0]
