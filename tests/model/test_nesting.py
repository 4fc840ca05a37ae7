"""JSON is refused exactly if it is nested too deeply, whatever its strings contain."""

import json
import random
from unittest.mock import Mock

import pytest

from counter.model.nesting import MAX_DEPTH, load_json

pytestmark = pytest.mark.quick

TRICKY_CHARACTERS = '[]{}"\\\x01\xff\n\N{SNOWMAN}u'


def new_text(rng):
    return "".join(rng.choices(TRICKY_CHARACTERS, k=rng.randrange(6)))


def new_value(rng, levels):
    """Return a string inside `levels` arrays and objects, which also have shallower items."""
    value = new_text(rng)
    for _ in range(levels):
        items = [value, *rng.sample([new_text(rng), [new_text(rng)], {}, 1], k=rng.randrange(3))]
        rng.shuffle(items)
        value = items if rng.random() < 0.5 else {new_text(rng): item for item in items}
    return value


def depth_of(value):
    if isinstance(value, dict):
        value = list(value.values())
    return 1 + max(map(depth_of, value), default=0) if isinstance(value, list) else 0


def test_the_limit_applies_to_the_depth_of_the_parsed_value():
    rng = random.Random(1)
    depths = set()
    for _ in range(300):
        value = new_value(rng, levels=MAX_DEPTH + rng.randint(-3, 3))
        data = json.dumps(value, ensure_ascii=rng.random() < 0.5).encode()
        depth = depth_of(json.loads(data))
        depths.add(depth)
        if depth <= MAX_DEPTH:
            assert load_json(data) == value
        else:
            with pytest.raises(ValueError, match="nested more than 100 levels"):
                load_json(data)
    assert {MAX_DEPTH, MAX_DEPTH + 1} <= depths


@pytest.mark.parametrize(
    "value", ["[" * 999, {"{" * 999: 1}, ['"' + "[" * 999], ["\\", "[" * 999], [[1]] * 999]
)
def test_many_brackets_are_accepted_in_strings_and_side_by_side(value):
    assert load_json(json.dumps(value).encode()) == value


@pytest.mark.parametrize(
    "start", [b"", b'{"a":', b'["' + b"]" * 999 + b'",', rb'["\\",', rb'["\"",']
)
@pytest.mark.parametrize("level", [b"[", b'{"a":'])
def test_brackets_that_are_never_closed_do_not_reach_the_parser(monkeypatch, start, level):
    monkeypatch.setattr(json, "loads", Mock(side_effect=AssertionError))
    with pytest.raises(ValueError, match="nested"):
        load_json(start + level * 999)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-32-be"])
def test_only_utf_8_is_accepted(encoding):
    with pytest.raises(ValueError, match=r"utf-8|Expecting"):
        load_json("[1]".encode(encoding))
