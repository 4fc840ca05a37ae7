"""The client's exceptions."""

import pickle
import subprocess
import sys
from pathlib import Path

import pytest
from counter_client import (
    CounterError,
    Refused,
    is_over_limit,
)
from counter_client.problems import Problem
from scripted_node import (
    CUT,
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


OVER_LIMIT = response(409, {"type": "/problems/out-of-bounds"})


@pytest.mark.parametrize(
    "actions, expected",
    [([OVER_LIMIT], True), ([CUT, OVER_LIMIT], True), ([CUT, response(400)], False)],
    ids=["at once", "after a lost response", "another refusal"],
)
def test_a_write_over_its_limit_is_recognized(scripted_node, connect, actions, expected):
    with pytest.raises(CounterError) as caught:
        connect(scripted_node(*actions)).increment("x", max=1)
    assert is_over_limit(caught.value) is expected


def test_is_over_limit_does_not_need_the_limits_package():
    program = (
        "import sys; sys.modules['limits'] = None; import counter_client.limits;"
        "assert counter_client.limits.is_over_limit is counter_client.is_over_limit"
    )
    subprocess.run([sys.executable, "-c", program], check=True, cwd=Path(__file__).parents[1])
