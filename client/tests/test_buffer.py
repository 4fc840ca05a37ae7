"""A buffer counts everything once, whatever happens to the process and to the nodes."""

import subprocess
import sys
import textwrap
import threading
import time
from pathlib import Path

import pytest
from counter_client import Refused
from counter_testing import FakeCounters
from scripted_node import COUNTED, CUT, ID, PATIENT, answer

CLIENT = Path(__file__).parents[1]


def run_program(text, url, *arguments):
    """Run a program that uses the client, and return its output."""
    start = f"""
import os, sys
import counter_client
counter_client.EXIT_TIMEOUT_S = 60
counters = counter_client.Counters({url!r}, **{PATIENT})
"""
    command = [sys.executable, "-c", start + textwrap.dedent(text), *arguments]
    done = subprocess.run(command, cwd=CLIENT, capture_output=True, text=True)
    assert done.stderr == ""
    return done.stdout


def test_sums_are_sent_by_name(shared_node, connect):
    counters = connect(shared_node)
    with counters.buffer(interval=0.01) as buffer:
        for number in range(3000):
            buffer.add(f"pages/{number % 3}")
        buffer.add("pages/0", -1000)
        assert buffer.flush(20)
        assert buffer.pending == {}
    assert [counters.count(f"pages/{number}") for number in range(3)] == [0, 1000, 1000]


@pytest.mark.parametrize(
    "failures, keys",
    [
        ([CUT, CUT, CUT], 1),  # perhaps counted, so another key could count again
        ([answer(503, Retry_After=60)], 2),  # after a long outage, the key would be too old
        ([answer(400, {"type": "/problems/key-too-old"})], 2),  # the clock was wrong
    ],
)
def test_a_part_keeps_its_key_if_it_may_have_counted(
    script, connect, one_round, failures, keys
):
    node = script(*failures, COUNTED)
    buffer = connect(node).buffer(interval=60)
    buffer.add("x")
    buffer.add("y")
    assert buffer.close(60)
    assert {body for _, _, body in node.requests} == {b'{"x": 1, "y": 1}'}
    assert len({headers["Idempotency-Key"] for _, headers, _ in node.requests}) == keys


def test_a_sum_that_only_one_node_holds_was_counted(script, connect, one_round, caplog):
    """Repeating it until a second node starts would keep all later sums waiting."""
    node = script(answer(202, {"id": ID, "acks": 1}))
    buffer = connect(node).buffer(interval=60, acks=2)
    buffer.add("x")
    assert buffer.close(20)
    assert len(node.requests) == 1
    assert "nodes that hold it: 1" in caplog.text


def test_one_wrong_name_does_not_cost_the_others(shared_node, connect, caplog):
    counters = connect(shared_node)
    buffer = counters.buffer()
    for number in range(50):
        buffer.add(f"good/{number}")
    buffer.add("bad/../name")
    assert buffer.close(60)
    assert len(list(counters.counts("good/"))) == 50
    assert "bad/../name" in caplog.text


def test_a_repetition_that_comes_too_late_is_reported(script, connect, one_round, caplog):
    """The nodes have forgotten the key, so nobody knows whether it was counted."""
    node = script(CUT, answer(400), COUNTED)
    buffer = connect(node).buffer(interval=0.01)
    buffer.add("x")
    buffer.add("y")
    assert buffer.flush(20)
    assert "given up: amounts={'x': 1, 'y': 1}" in caplog.text
    assert len(node.requests) == 2


def test_a_full_buffer_keeps_what_it_has(caplog):
    counters = FakeCounters()
    buffer = counters.buffer(interval=60, most=2)
    for name in ("a", "b", "c", "a"):
        buffer.add(name)
    assert buffer.pending == {"a": 2, "b": 1}
    buffer.close()
    assert "increments_lost=1" in caplog.text
    assert dict(counters.counts()) == {"a": 2, "b": 1}


def test_a_failing_client_loses_nothing(one_round, caplog):
    counters = FakeCounters()
    counters.error = Refused("the token is wrong")
    buffer = counters.buffer(interval=0.01)
    buffer.add("a")
    assert not buffer.flush(0.1)
    buffer.add("a")
    assert buffer.pending == {"a": 2}
    assert not buffer.close(0.1)  # as at the end of the process
    assert "perhaps not counted: amounts={'a': 2}" in caplog.text
    counters.error = None
    assert buffer.close()
    assert counters.count("a") == 2
    buffer.add("a")  # a closed buffer starts again
    assert buffer.flush()
    assert counters.count("a") == 3


def test_a_wrong_amount_fails_where_it_is_added():
    with pytest.raises(TypeError):
        FakeCounters().buffer().add("a", 1.5)


def test_the_end_of_the_process_sends_the_rest(shared_node, connect):
    program = """
        buffer = counters.buffer(interval=60)
        for _ in range(1000):
            buffer.add("ends")
    """
    run_program(program, shared_node)
    assert connect(shared_node).count("ends") == 1000


def test_no_module_is_imported_while_a_buffer_sends(shared_node):
    """After a fork at that moment, the child could never import the module."""
    program = """
        buffer = counters.buffer()
        before = set(sys.modules)
        buffer.add("imports")
        assert buffer.flush(60)
        assert set(sys.modules) == before
    """
    run_program(program, shared_node)


def test_a_fork_leaves_the_sums_to_the_parent(shared_node, connect):
    """As with gunicorn --preload, where the buffer exists before the workers."""
    program = """
        buffer = counters.buffer(interval=60)
        buffer.add("forked")
        children = []
        for _ in range(3):
            child = os.fork()
            if child == 0:
                assert buffer.pending == {}
                for _ in range(100):
                    buffer.add("forked")
                sys.exit()
            children.append(child)
        for child in children:
            assert os.waitpid(child, 0)[1] == 0
    """
    run_program(program, shared_node)
    assert connect(shared_node).count("forked") == 301


def test_adding_does_not_wait_for_the_nodes(script, connect):
    may_answer = threading.Event()
    node = script(may_answer, COUNTED)
    buffer = connect(node).buffer(interval=0.001)
    buffer.add("x")
    while not node.requests:
        time.sleep(0.001)
    for _ in range(1000):
        buffer.add("x")
    assert buffer.pending == {"x": 1001}
    may_answer.set()
    assert buffer.close(20)


def test_a_sum_of_zero_is_not_sent(caplog):
    """The nodes would refuse it."""
    buffer = FakeCounters().buffer(interval=60)
    buffer.add("x")
    buffer.add("x", -1)
    assert buffer.close()
    assert list(buffer._counters.counts()) == []
