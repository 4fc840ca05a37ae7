"""Turns JSON into typed values. The annotations of a NamedTuple are its schema:

    class Point(NamedTuple):            parse(Point, ["a", 7])      Point(name="a", x=7)
        name: str                       parse(Point, ["a", "7"])    ValueError
        x: int                          parse(Point, ["a"])         ValueError

Also understood are list[T], dict[K, V], T | None, and Annotated[str, IS_VALID].
"""

import functools
import re
from collections.abc import Callable, Sequence
from typing import Annotated, Any, get_args, get_origin, get_type_hints

from counter.crdt.table import MAX_SEQ

SURROGATE = re.compile("[\ud800-\udfff]")  # JSON can express these, but UTF-8 cannot

IS_VALID: dict[object, Callable[[Any], bool]] = {
    bool: lambda value: type(value) is bool,
    int: lambda value: type(value) is int and 0 <= value < MAX_SEQ,
    float: lambda value: type(value) in (int, float) and 0 <= value < MAX_SEQ,
    str: lambda value: type(value) is str and (value.isascii() or not SURROGATE.search(value)),
}


def parse(kind: Any, value: Any) -> Any:
    """Return what json.loads() gave as a value of this type, or raise ValueError."""
    if kind in IS_VALID:
        _require(IS_VALID[kind](value), kind, value)
        return value
    if fields := _field_types(kind):
        _require(type(value) is list and len(value) == len(fields), kind, value)
        return kind(*map(parse, fields, value))
    return _parse_generic(kind, value)


def _parse_generic(kind: Any, value: Any) -> Any:
    origin, arguments = get_origin(kind), get_args(kind)
    if type(None) in arguments:
        return None if value is None else parse(arguments[0], value)
    if origin is Annotated:
        _, is_valid = arguments
        _require(type(value) is str and is_valid(value), kind, value)
        return value
    if origin is dict:
        key_kind, item_kind = arguments
        _require(type(value) is dict, kind, value)
        return {parse(key_kind, key): parse(item_kind, item) for key, item in value.items()}
    _require(origin in (list, Sequence) and type(value) is list, kind, value)
    return [parse(arguments[0], item) for item in value]


def _require(is_valid: object, kind: Any, value: Any) -> None:
    if not is_valid:
        raise ValueError(f"expected {kind}, not {value!a:.60}")


@functools.cache
def _field_types(kind: Any) -> list[Any]:
    """Return the types of a NamedTuple's fields, or nothing for any other type."""
    is_named_tuple = hasattr(kind, "_fields")
    return list(get_type_hints(kind, include_extras=True).values()) if is_named_tuple else []
