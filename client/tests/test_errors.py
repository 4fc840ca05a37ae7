"""The client's exceptions."""

import pickle

import pytest
from counter_client import (
    Refused,
)
from scripted_node import (
    response,
)


def test_error_details_survive_pickling(scripted_node, connect):
    problem = {"type": "/problems/key-reused", "detail": "another counter"}
    counters = connect(scripted_node(response(422, problem)))
    with pytest.raises(Refused, match="another counter") as caught:
        counters.increment("x")
    error = pickle.loads(pickle.dumps(caught.value))  # as task queues do
    assert error.status == 422
    assert error.type == "/problems/key-reused"
    assert error.detail == "another counter"
