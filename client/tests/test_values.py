"""The types of arguments and results."""

import pickle
from datetime import datetime

import pytest
from counter_client import (
    Count,
)


def test_count_is_an_int_with_details(shared_node, connect):
    count = connect(shared_node).increment("details")
    assert isinstance(count, Count) and count + 1 == 2
    assert count.acks == 1
    assert count.replayed is False
    assert pickle.loads(pickle.dumps(count)).id == count.id


def test_naive_datetime_is_rejected(counters):
    with pytest.raises(ValueError, match="time zone"):
        counters.increment("x@1d", at=datetime.now())
