"""Checks for arguments of which a wrong value would otherwise go unnoticed, or fail only later.

Each function raises TypeError or ValueError with the name of the argument.
"""

import inspect
import math
import operator
import re
from collections.abc import Iterable
from datetime import date
from decimal import Decimal
from numbers import Number, Real
from typing import SupportsIndex, TypeGuard, cast
from uuid import UUID

MAX_ACKS = 1000  # Nodes refuse more.

# What a missing value becomes as text, such as "None", "nan" or "order-undefined". Nodes refuse
# these as idempotency keys, but see only a hash of a meter's ids.
PLACEHOLDER = re.compile("([a-z]+[-_/:])?(undefined|null|none|nan)", re.IGNORECASE)

USED_UP = "`{argument}` has been used up; pass a list, so that the call can be repeated"

Id = str | SupportsIndex | UUID


def require_type(argument: str, value: object, expected: type) -> None:
    if isinstance(value, bytes) and expected is str:  # str(b"e1") would give "b'e1'".
        raise TypeError(f"convert `{argument}` from bytes to str with .decode()")
    if not isinstance(value, expected):
        raise TypeError(f"convert `{argument}` from {type(value).__name__} to {expected.__name__}")


def to_str(argument: str, value: str) -> str:
    """Return any kind of str, such as a member of a `(str, Enum)`, as a plain one."""
    if issubclass(type(value), str):
        return str.__str__(value)  # str() and f-strings may give "Color.RED" instead of "red".
    require_type(argument, value, str)
    return str(value)  # This is a proxy that poses as a str, like Django's SimpleLazyObject.


def require_time(argument: str, value: object) -> None:
    if isinstance(value, bool) or not (isinstance(value, date | str | float) or _is_integer(value)):
        raise TypeError(f'`{argument}` must be a datetime, a date or a month such as "2026-11"')


def _is_integer(value: object) -> TypeGuard[SupportsIndex]:
    return hasattr(value, "__index__")  # isinstance(value, SupportsIndex) is 100 times as slow.


def to_integer(argument: str, value: object) -> int:
    """Return any exact integer, such as one of numpy's, as an int."""
    if isinstance(value, bool) or not _is_integer(value):
        raise TypeError(f"`{argument}` must be an integer, not {value!r}")
    return operator.index(value)


def to_amount(argument: str, value: object) -> int:
    """Like to_integer(), but the error for a fraction advises a smaller unit."""
    if isinstance(value, Number) and not _is_integer(value):
        raise TypeError(
            f"`{argument}` must be an integer, not {value!r}; count fractions in a smaller unit,"
            " such as billionths of a dollar"
        )
    return to_integer(argument, value)


def to_float(argument: str, value: object, low: float = -math.inf, high: float = math.inf) -> float:
    """Return any real number from `low` to `high` as a float."""
    if not isinstance(value, float | Real | Decimal):
        raise TypeError(f"`{argument}` must be a number, not {value!r}")
    if not low <= float(value) <= high:  # This also catches NaN.
        raise ValueError(f"`{argument}` must be from {low} to {high}, not {value}")
    return float(value)


def to_acks(value: int) -> int:
    """Return a number of nodes as an int. Unlike in Kafka, -1 does not stand for all of them."""
    if value not in range(MAX_ACKS + 1):
        raise ValueError(f"`acks` must be a number of nodes, not {value!r}")
    return int(value)


def to_list[T](argument: str, values: Iterable[T]) -> list[T]:
    """Return any iterable as a list, except for str, bytes and an exhausted generator."""
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise TypeError(f"`{argument}` must be a list, not {values!r}")
    # A call that is repeated with the same generator would otherwise succeed, and send nothing.
    if inspect.isgenerator(values) and inspect.getgeneratorstate(values) == inspect.GEN_CLOSED:
        raise ValueError(USED_UP.format(argument=argument))
    return list(values)


def to_dict[T](argument: str, pairs: Iterable[tuple[str, T]]) -> dict[str, T]:
    """Like dict(), but refuse a repeated name instead of dropping all but its last value."""
    values = {}
    for name, value in pairs:
        if name in values:
            raise ValueError(f"{name!r} appears twice in `{argument}`; list it only once")
        values[name] = value
    return values


def to_id(argument: str, value: Id) -> str:
    """Return an id as text. It may be given as a str, an integer or a UUID."""
    if _is_integer(value):
        return str(to_integer(argument, value))
    if value in ("", None):
        raise ValueError("the id is empty; give each event or payment an id of its own")

    text = str(value) if isinstance(value, UUID) else to_str(argument, cast(str, value))
    if PLACEHOLDER.fullmatch(text):
        raise ValueError(
            f"`{argument}` is {text!r}, which looks like a missing value;"
            " give each event or payment an id of its own"
        )
    return text
