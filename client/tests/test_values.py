"""The types of arguments and results."""

import pickle
from datetime import datetime

import pytest
from counter_client import Count, MemberRow, Row
from counter_client.values import batches


def test_count_is_an_int_with_details(shared_node, connect):
    count = connect(shared_node).increment("details")
    assert isinstance(count, Count) and count + 1 == 2
    assert count.acks == 1
    assert count.replayed is False
    assert pickle.loads(pickle.dumps(count)).id == count.id


def test_naive_datetime_is_rejected(counters):
    with pytest.raises(ValueError, match="time zone"):
        counters.increment("x@1d", at=datetime.now())


@pytest.mark.parametrize(
    "row, size",
    [
        (Row("café/" * 20, None, -1200), 289),
        (Row("views/some/long/path@1d", "2026-12-03T10:00:00Z", 10**12), 896),
        (MemberRow("users@1d:unique", 1796292000.5, "é" * 9), 665),
    ],
)
def test_rows_are_always_split_alike(row, size):
    """An import that an earlier version has begun is finished with the same batches."""
    assert len(next(batches([row] * 1000))) == size
