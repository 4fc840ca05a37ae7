"""Impossible changes are refused, whether they come from another node or from a file."""

import pytest

from counter.crdt.changes import Cancellation, Delta, Reset
from counter.crdt.validation import MAX_AMOUNT, validate_change

A = "aaaaaaaa-0000-8000"
B = "bbbbbbbb-0000-8000"


def create_delta(after=0, end=1, entries=None):
    return Delta(A, after, end, end, entries or {}, uses=[], resets={})


IMPOSSIBLE = {
    "the smaller dot is cancelled": Cancellation((A, 1), (B, 1), (("a", 1),)),
    "the batch is too long to be sent on": Cancellation((B, 9999), (A, 1), (("a", 1),) * 1001),
    "the entries are not in order": create_delta(end=2, entries={"b": (2, 1), "a": (1, 1)}),
    "an entry is a list": create_delta(entries={"a": [1, 1]}),
    "a reset has no name": create_delta()._replace(resets={"": Reset(1, {})}),
    "the total is too large": create_delta(entries={"a": (1, MAX_AMOUNT + 1)}),
    "the range is empty": create_delta(after=2, end=2),
    "a window is not in its normal form": create_delta(entries={"w@60m:60/5": (1, 1)}),
}


@pytest.mark.parametrize("change", IMPOSSIBLE.values(), ids=IMPOSSIBLE.keys())
def test_impossible_change_is_refused(change):
    with pytest.raises(ValueError, match="impossible"):
        validate_change(change)
