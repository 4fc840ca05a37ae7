"""The buffer counts exactly once across node failures, forks and process exits."""

import enum
import subprocess
import sys
import textwrap
import threading
import time
from datetime import date, datetime, timedelta, timezone
from pathlib import Path
from unittest.mock import Mock

import pytest
from counter_client import Buffer, MayHaveCounted, Refused, Unreachable
from counter_client.testing import FakeCounters
from scripted_node import COUNTED, CUT, GENEROUS_TIMEOUTS, INCREMENT_ID, response

from tests.helpers import wait_until

CLIENT = Path(__file__).parents[1]
DAY_S = 86_400


def run_program(text, url, prelude=""):
    """Run a script in a new interpreter, with `counters` connected to `url`."""
    start = f"""
import os, sys
import counter_client
counter_client.buffer.EXIT_TIMEOUT_S = 60
counters = counter_client.Counters({url!r}, **{GENEROUS_TIMEOUTS})
"""
    command = [sys.executable, "-W", "ignore", "-c", prelude + start + textwrap.dedent(text)]
    done = subprocess.run(command, cwd=CLIENT, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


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
    "failures, distinct_keys",
    [
        ([CUT, CUT, CUT], 1),  # a new key could count twice
        ([response(503, Retry_After=60)], 2),  # after a long outage, the key would be too old
    ],
)
def test_batch_keeps_its_key_if_it_may_have_counted(
    scripted_node, connect, one_round, failures, distinct_keys
):
    node = scripted_node(*failures, COUNTED)
    buffer = connect(node).buffer(interval=60)
    buffer.add("x")
    buffer.add("y")
    assert buffer.close(60)
    assert {request.body for request in node.requests} == {b'{"x": 1, "y": 1}'}
    assert len(set(node.keys)) == distinct_keys


def test_under_replicated_batch_is_not_retried(scripted_node, connect, caplog):
    """Retrying until a second node starts would hold up every later batch."""
    node = scripted_node(response(202, {"id": INCREMENT_ID, "acks": 1, "counts": {"x": 1}}))
    buffer = connect(node).buffer(interval=60, acks=2)
    buffer.add("x")
    assert buffer.close(20)
    assert len(node.requests) == 1
    assert "acks=1" in caplog.text


def test_invalid_name_is_isolated_and_reported(shared_node, connect, caplog):
    counters = connect(shared_node)
    buffer = counters.buffer()
    for number in range(50):
        buffer.add(f"good/{number}")
    buffer.add("bad/../name")
    assert not buffer.flush(60)
    assert buffer.dropped == 1
    assert buffer.close(60)  # each loss is reported once
    assert len(list(counters.counts("good/"))) == 50
    assert "bad/../name" in caplog.text


def test_retry_after_the_idempotency_window_is_dropped(scripted_node, connect, one_round, caplog):
    """Once the key has expired, there is no way to tell whether the batch was counted."""
    node = scripted_node(CUT, response(400, {"type": "/problems/key-too-old"}), COUNTED)
    buffer = connect(node).buffer(interval=60)
    buffer.add("x")
    buffer.add("y")
    assert not buffer.close(20)
    assert "rejected increments: amounts={'x': 1, 'y': 1}" in caplog.text
    assert len(node.requests) == 2


def test_full_buffer_drops_only_new_names(caplog):
    counters = FakeCounters()
    buffer = counters.buffer(interval=60, most=2)
    for name in ("a", "b", "c", "a"):
        buffer.add(name)
    assert buffer.pending == {"a": 2, "b": 1}
    assert not buffer.close()
    assert buffer.dropped == 1
    assert "buffer is full" in caplog.text
    assert dict(counters.counts()) == {"a": 2, "b": 1}


def test_sums_survive_a_temporary_rejection(one_round, caplog):
    counters = FakeCounters()
    counters.error = Refused("invalid token")
    buffer = counters.buffer(interval=0.01)
    buffer.add("a")
    assert not buffer.flush(0.1)
    buffer.add("a")
    assert buffer.pending == {"a": 2}
    assert not buffer.close(0.1)
    assert "unacknowledged increments: amounts={'a': 2}" in caplog.text
    counters.error = None
    assert buffer.close()
    assert counters.count("a") == 2


def test_adding_to_a_closed_buffer_restarts_it():
    counters = FakeCounters()
    buffer = counters.buffer(interval=0.01)
    buffer.add("a", 2)
    assert buffer.close()
    buffer.add("a")
    assert buffer.flush()
    assert counters.count("a") == 3


def test_invalid_amount_fails_in_the_caller():
    with pytest.raises(TypeError):
        FakeCounters().buffer().add("a", 1.5)


def test_buffer_is_flushed_at_exit(shared_node, connect):
    program = """
        buffer = counters.buffer(interval=60)
        for _ in range(1000):
            buffer.add("ends")
    """
    run_program(program, shared_node)
    assert connect(shared_node).count("ends") == 1000


def test_no_module_is_imported_while_a_buffer_sends(shared_node):
    """A fork during an import would leave the child with a locked module."""
    program = """
        buffer = counters.buffer()
        before = set(sys.modules)
        buffer.add("imports")
        assert buffer.flush(60)
        assert set(sys.modules) == before
    """
    run_program(program, shared_node)


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_forked_child_starts_empty(shared_node, connect, fork):
    """gunicorn forks through Python, whereas uWSGI bypasses Python's fork hooks."""
    program = f"""
        import ctypes, threading, time
        sys.setswitchinterval(60)  # threads now release the GIL only when they block
        buffer = counters.buffer(interval=60)
        buffer.add("{fork}")
        # A raw fork is safe only while no thread wants the GIL, so let the sender go idle.
        [sender] = [each for each in threading.enumerate() if each.name == "counter-buffer"]
        while sys._current_frames()[sender.ident].f_code is not threading.Condition.wait.__code__:
            time.sleep(0.001)
        children = []
        for _ in range(3):
            child = {fork}()
            if child == 0:
                assert not buffer.pending
                for _ in range(100):
                    buffer.add("{fork}")
                sys.exit()
            children.append(child)
        for child in children:
            assert os.waitpid(child, 0)[1] == 0
    """
    run_program(program, shared_node)
    assert connect(shared_node).count(fork) == 301


def test_adding_does_not_wait_for_the_nodes(scripted_node, connect):
    release = threading.Event()
    node = scripted_node(release, COUNTED)
    buffer = connect(node).buffer(interval=0.001)
    buffer.add("x")
    wait_until(lambda: node.requests)
    for _ in range(1000):
        buffer.add("x")
    assert buffer.pending == {"x": 1001}
    release.set()
    assert buffer.close(20)


def test_zero_sum_is_not_sent():
    counters = FakeCounters()
    buffer = counters.buffer(interval=60)
    buffer.add("x")
    buffer.add("x", -1)
    assert buffer.close()
    assert list(counters.counts()) == []


def test_url_paths_are_valid_names(shared_node, connect):
    names = [f"site{path}@1mo" for path in ("/", "/news", "/news/", "//news")]
    counters = connect(shared_node)
    with counters.buffer() as buffer:
        for name in names:
            buffer.add(name)
    assert [counters.count(name) for name in names] == [1, 1, 1, 1]


def test_views_delayed_past_midnight_count_on_their_own_day(one_round):
    midnight = 20_000 * DAY_S
    now = midnight - 1
    counters = FakeCounters(lambda: now)
    counters.error = Unreachable()
    with counters.buffer(interval=60) as buffer:
        buffer.add("views@1d", 1)
        assert not buffer.flush(0.01)
        buffer.add("views@1d", 2)
        now += 2
        buffer.add("views@1d", 4)
        now += DAY_S
        counters.error = None
    assert [count for _, count in counters.windows("views@1d", last=3)] == [3, 4, 0]


@pytest.mark.parametrize("hours, days", [(14, [2, 3]), (-11, [1, 2])])
def test_days_begin_at_local_midnight(hours, days):
    zone = timezone(timedelta(hours=hours))
    now = datetime(2026, 12, days[1], tzinfo=zone).timestamp() - 1
    counters = FakeCounters(lambda: now)
    with counters.buffer(interval=60, tz=zone) as buffer:
        buffer.add("views@1d", 1)
        now += 2
        buffer.add("views@1d", 2)
        buffer.add("views@1h", 4)
    assert [counters.count("views@1d", at=date(2026, 12, day)) for day in days] == [1, 2]
    assert counters.count("views@1h") == 4


@pytest.mark.parametrize("hours", [-12, 14])
def test_node_accepts_the_local_date_of_any_time_zone(shared_node, connect, hours):
    zone = timezone(timedelta(hours=hours))
    counters = connect(shared_node)
    with counters.buffer(tz=zone) as buffer:
        buffer.add(f"zone{hours}@1d")
    assert counters.count(f"zone{hours}@1d", at=datetime.now(zone).date()) == 1


@pytest.mark.parametrize("days", [-400, -40, 40])
@pytest.mark.parametrize("suffix", ["", "@1mo:3"])
def test_wrong_local_clock_loses_nothing(shared_node, connect, monkeypatch, days, suffix):
    wrong_time = time.time() + days * DAY_S
    monkeypatch.setattr(time, "time", lambda: wrong_time)
    counters = connect(shared_node)
    with counters.buffer() as buffer:
        buffer.add(f"skewed{days}{suffix}")
    assert counters.count(f"skewed{days}{suffix}") == 1


def test_buffer_is_flushed_when_a_multiprocessing_child_exits(shared_node, connect):
    program = """
        import multiprocessing
        buffer = counters.buffer(interval=60)
        multiprocessing.get_context("fork").Process(target=buffer.add, args=["jobs"]).start()
    """
    run_program(program, shared_node)
    assert connect(shared_node).count("jobs") == 1


def test_add_from_the_last_exit_handler_is_sent(shared_node, connect):
    prelude = "import atexit; atexit.register(lambda: buffer.add('last'))"
    run_program("buffer = counters.buffer(interval=60)", shared_node, prelude)
    assert connect(shared_node).count("last") == 1


def test_flush_works_when_no_thread_can_start(shared_node, connect, monkeypatch):
    def fail_to_start(thread):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threading.Thread, "start", fail_to_start)
    counters = connect(shared_node)
    with counters.buffer() as buffer:
        buffer.add("threadless")
    assert counters.count("threadless") == 1


def test_a_retry_keeps_its_time_when_the_cluster_clock_moves():
    """A request with the same key but a different `at` would not be recognized as a retry."""
    clock = Mock(offset=0.0, monotonic=time.monotonic)
    times = []

    def write(amounts, *, at, key, deadline):
        times.append(at)
        clock.offset += 3600
        if key is None:
            error = MayHaveCounted("the connection was cut")
            error.key = "first-attempt"
            raise error

    with Buffer(write, clock, interval=0.01, capacity=10, timeout=60) as buffer:
        buffer.add("visits@1h")
        assert buffer.flush(60)
    first, retry = times
    assert retry == first


def test_a_sender_that_survives_a_fork_does_not_send_its_parents_batch(monkeypatch):
    """Under gevent, a process can fork while the sender is waiting for a node's time."""
    write = Mock()
    fake_os = Mock(getpid=lambda: "parent")
    monkeypatch.setattr("counter_client.buffer.os", fake_os)

    def fork_during_sync(*_, **__):
        fake_os.getpid = lambda: "child"

    clock = Mock(offset=0.0, monotonic=time.monotonic, sync=fork_during_sync)
    with Buffer(write, clock, interval=0.01, capacity=10, timeout=60) as buffer:
        buffer.add("visits@1h")
    write.assert_not_called()


def test_a_string_enum_names_the_same_counter_as_its_value():
    class Name(str, enum.Enum):
        ORDERS = "orders"

    counters = FakeCounters()
    with counters.buffer() as buffer:
        buffer.add(Name.ORDERS)
    assert counters.count("orders") == 1
