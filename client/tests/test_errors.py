"""The client's exceptions."""

import pickle

import pytest
from counter_client import (
    Refused,
)
from counter_client.problems import Problem
from scripted_node import (
    response,
)

from counter.errors import Reason


def test_error_details_survive_pickling(scripted_node, connect):
    problem = {"type": "/problems/key-reused", "detail": "another counter"}
    counters = connect(scripted_node(response(422, problem)))
    with pytest.raises(Refused, match="another counter") as caught:
        counters.increment("x")
    error = pickle.loads(pickle.dumps(caught.value))  # as task queues do
    assert error.status == 422
    assert error.type == "/problems/key-reused"
    assert error.detail == "another counter"


def test_the_type_of_an_error_is_a_plain_string(scripted_node, connect):
    """An enum's member would print differently, depending on the version of Python."""
    counters = connect(scripted_node(response(422, {"type": "/problems/key-reused"})))
    with pytest.raises(Refused) as caught:
        counters.increment("x")
    assert type(caught.value.type) is str
    assert caught.value.type in {Problem.KEY_REUSED}


def test_the_nodes_know_every_problem_type_of_the_client():
    assert set(Problem) <= {f"/problems/{reason.problem_type}" for reason in Reason}


def test_retry_after_may_be_weeks(scripted_node, connect):
    node = scripted_node(response(409, {"type": "/problems/out-of-bounds"}, Retry_After=2_592_000))
    with pytest.raises(Refused) as caught:
        connect(node).increment("x@1mo", max=1)
    assert caught.value.retry_after == 2_592_000
