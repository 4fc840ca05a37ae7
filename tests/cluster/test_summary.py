"""Two nodes find out how their maps differ, with few and short messages."""

import json
import random

import pytest

from counter.cluster.messages import MAX_BODY_BYTES
from counter.cluster.summary import compare, summarize
from counter.crdt.identifiers import new_replica


def make_map(rng, size):
    return {new_replica(rng.getrandbits): rng.randrange(1, 99) for _ in range(size)}


def find_differences(one, other):
    """Return the ids that two nodes find, and the lengths of their messages."""
    found = set()
    lengths = []
    message = summarize(one)
    while message:
        lengths.append(len(json.dumps(message)))
        difference = compare(other, message)
        found.update(difference.newer_there, difference.newer_here)
        message = difference.summary
        one, other = other, one  # now the other node answers
    return found, lengths


@pytest.mark.parametrize(
    "only_one, only_other, both", [(0, 10_000, 0), (0, 3, 5), (3_000, 3_000, 100), (0, 0, 500)]
)
def test_all_differences_are_found(only_one, only_other, both):
    rng = random.Random(1)
    common = make_map(rng, both)
    one = common | make_map(rng, only_one)
    other = common | make_map(rng, only_other)
    for id in list(common)[:5]:
        other[id] += 1
    different = {id for id in one.keys() | other.keys() if one.get(id) != other.get(id)}
    found, lengths = find_differences(one, other)
    assert found == different
    assert max(lengths) < MAX_BODY_BYTES / 2


def test_one_difference_among_many_costs_little():
    one = make_map(random.Random(1), 10_000)
    other = dict(one)
    other.popitem()
    found, lengths = find_differences(one, other)
    assert found == one.keys() - other.keys()
    assert sum(lengths) < 3_000
    assert find_differences(one, dict(one)) == (set(), [24])
