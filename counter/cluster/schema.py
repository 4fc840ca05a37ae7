"""Turns JSON into typed values. The annotations of a NamedTuple are its schema:

    class Point(NamedTuple):            parse(Point, ["a", 7])      Point(name="a", x=7)
        name: str                       parse(Point, ["a", "7"])    ValueError
        x: int                          parse(Point, ["a"])         ValueError

Also understood are list[T], dict[K, V], T | None, and Annotated[T, IS_VALID].
"""

import functools
import re
from collections.abc import Callable, Sequence
from typing import Annotated, Any, NamedTuple, get_args, get_origin, get_type_hints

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
    origin, arguments = _take_apart(kind)
    if origin is None:
        if IS_VALID[kind](value):
            return value
    elif origin is Annotated:
        inner_kind, is_valid = arguments
        if is_valid(parsed := parse(inner_kind, value)):
            return parsed
    elif type(None) in arguments:
        return None if value is None else parse(arguments[0], value)
    elif origin is NamedTuple and type(value) is list and len(value) == len(arguments):
        return kind(*map(parse, arguments, value))
    elif origin in (list, Sequence) and type(value) is list:
        return [parse(arguments[0], item) for item in value]
    elif origin is dict and type(value) is dict:
        key_kind, item_kind = arguments
        return {parse(key_kind, key): parse(item_kind, item) for key, item in value.items()}
    raise ValueError(f"unexpected value {value!a:.60}")


@functools.cache
def _take_apart(kind: Any) -> tuple[Any, tuple[Any, ...]]:
    """Return (list, (int,)) for list[int], (None, ()) for int, and a NamedTuple's field types."""
    if hasattr(kind, "_fields"):
        return NamedTuple, tuple(get_type_hints(kind, include_extras=True).values())
    return get_origin(kind), get_args(kind)
