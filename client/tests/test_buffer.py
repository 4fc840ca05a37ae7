"""The buffer counts exactly once across node failures, forks and process exits."""

import enum
import multiprocessing
import subprocess
import sys
import textwrap
import threading
import time
import uuid
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace
from unittest import mock
from zoneinfo import ZoneInfo

import pytest
from counter_client import Counters, MayHaveCounted
from scripted_node import COUNTED, CUT, GENEROUS_TIMEOUTS, INCREMENT_ID, response

from tests.helpers import run_node, wait_until

CLIENT = Path(__file__).parents[1]
DAY_S = 86_400


def run_program(text, url, prelude=""):
    """Run a script in a new interpreter, with `counters` connected to `url`."""
    start = f"""
import os, sys
import counter_client
counter_client.buffer.sender.EXIT_TIMEOUT_S = 60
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
    assert [buffer.flush(60) for _ in failures] == [False] * len(failures)
    assert buffer.flush(60)
    assert {request.body for request in node.requests} == {b'{"x": 1, "y": 1}'}
    assert len(set(node.keys)) == distinct_keys


def test_under_replicated_batch_is_not_retried(scripted_node, connect, caplog):
    """Retrying until a second node starts would hold up every later batch."""
    node = scripted_node(response(202, {"id": INCREMENT_ID, "acks": 1, "counts": {"x": 1}}))
    buffer = connect(node).buffer(interval=60, acks=2)
    buffer.add("x")
    assert buffer.close(20)
    assert len(node.requests) == 1
    assert "fewer than 2 nodes" in caplog.text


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


def test_batch_in_doubt_is_dropped_once_its_key_has_expired(
    connect, wall_clock, monkeypatch, caplog
):
    """There is then no way to tell whether it was counted. Later sums are not affected."""
    write_rows = Counters.write_rows

    def lose_response(*args, **options):
        write_rows(*args, **options)
        raise MayHaveCounted("no response")

    with run_node() as node:
        buffer = connect(node.url).buffer(interval=60)
        buffer.add("x")
        with monkeypatch.context() as patch:
            patch.setattr(Counters, "write_rows", lose_response)
            assert not buffer.flush(60)
        buffer.add("x", 10)
        wall_clock.shift(600)
        assert not buffer.flush(60)
        assert (node.count("x"), buffer.dropped, buffer.pending) == (11, 1, {})
    assert "older than its key's TTL" in caplog.text


def test_full_buffer_drops_only_new_names(counters, caplog):
    buffer = counters.buffer(interval=60, capacity=2)
    for name in ("full/a", "full/b", "full/c", "full/a"):
        buffer.add(name)
    assert buffer.pending == {"full/a": 2, "full/b": 1}
    assert not buffer.close(60)
    assert buffer.dropped == 1
    assert "buffer is full" in caplog.text
    assert dict(counters.counts("full/")) == {"full/a": 2, "full/b": 1}


@pytest.mark.parametrize(
    "rejection", [response(401), response(503, {"type": "/problems/keys-full"}, Retry_After=10)]
)
def test_sums_survive_a_temporary_rejection(scripted_node, connect, one_round, rejection):
    node = scripted_node(rejection, COUNTED)
    buffer = connect(node).buffer(interval=60)
    buffer.add("a")
    assert not buffer.flush(60)
    buffer.add("a")
    assert buffer.pending == {"a": 2}
    assert buffer.flush(60)
    assert [request.body for request in node.requests[1:]] == [b'{"a": 1}'] * 2


def test_adding_to_a_closed_buffer_restarts_it(counters):
    buffer = counters.buffer(interval=0.01)
    buffer.add("reopened", 2)
    assert buffer.close(60)
    buffer.add("reopened")
    wait_until(lambda: counters.count("reopened") == 3)


def test_thread_ends_when_nothing_is_left(counters):
    before = set(threading.enumerate())
    counters.buffer(interval=0.1).add("idle")
    [thread] = set(threading.enumerate()) - before
    wait_until(lambda: not thread.is_alive())
    assert counters.count("idle") == 1


def test_invalid_amount_fails_in_the_caller(counters):
    with pytest.raises(TypeError):
        counters.buffer().add("a", 1.5)


@pytest.mark.parametrize("member", [uuid.UUID(int=1), b"alice"])
def test_member_that_cannot_be_sent_fails_in_the_caller(counters, member):
    buffer = counters.buffer(interval=60)
    with pytest.raises(TypeError):
        buffer.add_member("unsendable@1d:unique", member)
    buffer.add("sendable")
    assert buffer.flush(60)


def test_more_sums_than_fit_in_one_request(counters):
    with counters.buffer(interval=60) as buffer:
        for number in range(1500):
            buffer.add(f"crowd/{number}")
            buffer.add(f"crowd/{'ü' * 100}{number}")
        assert buffer.flush(60)
    assert counters.sum("crowd/").total == 3000


def test_flush_may_wait_for_longer_than_a_key_can_last(counters):
    buffer = counters.buffer(interval=60)
    buffer.add("slow flush")
    assert buffer.flush(timeout=365 * DAY_S)
    assert counters.count("slow flush") == 1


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
        import ctypes, time
        sys.setswitchinterval(60)  # threads now release the GIL only when they block
        buffer = counters.buffer(interval=60)
        buffer.add("{fork}")
        time.sleep(0.5)  # a raw fork is safe only while no other thread wants the GIL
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


def test_close_logs_what_the_thread_is_still_sending(scripted_node, connect, caplog):
    """A hook such as Celery's discards the result of close(), and the process then exits."""
    release = threading.Event()
    node = scripted_node(release, COUNTED)
    buffer = connect(node).buffer(interval=0.001)
    buffer.add("x")
    wait_until(lambda: node.requests)
    assert not buffer.close(0.01)
    assert caplog.messages == ["unacknowledged increments may be lost: {'x': 1}"]

    caplog.clear()
    release.set()
    assert buffer.close(20)
    assert not caplog.text


def test_close_does_not_report_dropped_increments_as_unsent(counters, caplog):
    buffer = counters.buffer(interval=60)
    buffer.add("invalid@name")
    assert not buffer.close(60)
    assert "may be lost" not in caplog.text


def test_zero_sum_creates_no_counter(counters):
    buffer = counters.buffer(interval=60)
    buffer.add("zero")
    buffer.add("zero", -1)
    assert buffer.close(60)
    assert list(counters.counts("zero")) == []


def test_url_paths_are_valid_names(shared_node, connect):
    names = [f"site{path}@1mo" for path in ("/", "/news", "/news/", "//news")]
    counters = connect(shared_node)
    with counters.buffer() as buffer:
        for name in names:
            buffer.add(name)
    assert [counters.count(name) for name in names] == [1, 1, 1, 1]


def test_buffer_is_flushed_when_a_multiprocessing_child_exits(shared_node, connect):
    program = """
        import multiprocessing
        buffer = counters.buffer(interval=60)
        multiprocessing.get_context("fork").Process(target=buffer.add, args=["jobs"]).start()
    """
    run_program(program, shared_node)
    assert connect(shared_node).count("jobs") == 1


JOBS_MODULE = """
from counter_client import Counters

buffer = Counters({url!r}, **{options}).buffer(interval=60)
buffer.add("starts/{method}")

def work():
    buffer.add("jobs/{method}", 100)
"""


@pytest.mark.parametrize("method", multiprocessing.get_all_start_methods())
def test_child_flushes_a_buffer_that_an_import_has_used(shared_node, counters, tmp_path, method):
    """A forkserver's child imports its target's module first, and then clears its exit hooks."""
    module = JOBS_MODULE.format(url=shared_node, options=GENEROUS_TIMEOUTS, method=method)
    (tmp_path / "jobs.py").write_text(module)
    program = f"""
        sys.path.append({str(tmp_path)!r})
        import jobs, multiprocessing
        child = multiprocessing.get_context({method!r}).Process(target=jobs.work)
        child.start()
        child.join()
    """
    run_program(program, shared_node)
    assert counters.count(f"jobs/{method}") == 100
    assert counters.count(f"starts/{method}") == (1 if method == "fork" else 2)


def test_add_from_the_last_exit_handler_is_sent(shared_node, connect):
    prelude = "import atexit; atexit.register(lambda: buffer.add('last'))"
    run_program("buffer = counters.buffer(interval=60)", shared_node, prelude)
    assert connect(shared_node).count("last") == 1


def test_buffer_that_an_exit_handler_creates_is_flushed(shared_node, counters):
    """If the handler had to import `multiprocessing`, that module's exit hook would never run."""
    program = f"""
import atexit
from counter_client import Counters

@atexit.register
def count_at_exit():
    buffer = Counters({shared_node!r}, **{GENEROUS_TIMEOUTS}).buffer(interval=60)
    for _ in range(7):
        buffer.add("created at exit")
"""
    subprocess.run([sys.executable, "-c", program], cwd=CLIENT, check=True)
    assert counters.count("created at exit") == 7


def test_flush_works_when_no_thread_can_start(shared_node, connect, monkeypatch):
    def fail_to_start(thread):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threading.Thread, "start", fail_to_start)
    counters = connect(shared_node)
    with counters.buffer() as buffer:
        buffer.add("threadless")
    assert counters.count("threadless") == 1


def test_a_later_add_starts_the_thread_that_could_not_start(counters):
    buffer = counters.buffer(interval=0.01)
    with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
        buffer.add("shortage")
    buffer.add("shortage")
    wait_until(lambda: counters.count("shortage") == 2)


def test_a_string_enum_names_the_same_counter_as_its_value(counters):
    class Name(str, enum.Enum):  # noqa: UP042, since this kind formats as "Name.ORDERS"
        ORDERS = "enumerated"

    with counters.buffer() as buffer:
        buffer.add(Name.ORDERS)
    assert counters.count("enumerated") == 1


@pytest.mark.parametrize("zone", ["UTC", "Asia/Kathmandu", "America/Los_Angeles"])
def test_views_delayed_past_local_midnight_count_on_their_own_day(connect, wall_clock, zone):
    until_midnight = datetime(2026, 12, 2, tzinfo=ZoneInfo(zone)).timestamp() - time.time()
    wall_clock.shift(until_midnight - 120)
    with run_node(time_zone=zone) as node:
        counters = connect(node.url)
        with counters.buffer(interval=60) as buffer:
            buffer.add("views@1d", 1)
            buffer.add("views@1d", 2)
            wall_clock.shift(until_midnight)
            buffer.add("views@1d", 4)
            wall_clock.shift(until_midnight + DAY_S)
        assert [count for _, count in counters.windows("views@1d", last=3)] == [3, 4, 0]


@pytest.mark.parametrize("days", [-400, -40, 40])
@pytest.mark.parametrize("suffix", ["", "@1d"])
def test_wrong_local_clock_loses_nothing(counters, wall_clock, days, suffix):
    wall_clock.shift(days * DAY_S)
    with counters.buffer() as buffer:
        buffer.add(f"skewed{days}{suffix}")
    assert counters.count(f"skewed{days}{suffix}") == 1


def test_a_retry_keeps_its_time_when_the_cluster_clock_moves(scripted_node, connect, one_round):
    """A request with the same key but other times would not be recognized as a retry."""
    now = time.time()
    node = scripted_node(response(200, {"time": now, "local": ""}), CUT, COUNTED)
    counters = connect(node)
    buffer = counters.buffer(interval=60)
    buffer.add("visits@1h")
    assert not buffer.flush(60)
    counters.transport.clock.check(now + 3600, asked_at=now)
    assert buffer.flush(60)
    _time, first, retry, *_ = node.requests
    assert retry.body == first.body
    assert float(retry.headers["Idempotency-Time"]) < now + 1800


def test_a_retry_keeps_a_time_that_the_node_has_corrected(scripted_node, connect, one_round):
    node_time = time.time() + DAY_S
    too_old = response(400, {"type": "/problems/key-too-old", "detail": "", "time": node_time})
    node = scripted_node(too_old, CUT, COUNTED)
    buffer = connect(node).buffer(interval=60)
    buffer.add("visits")
    assert not buffer.flush(60)
    assert buffer.flush(60)
    assert float(node.requests[-1].headers["Idempotency-Time"]) > node_time - 60


@pytest.mark.parametrize("seconds", [-300, 90])
def test_wrong_local_clock_loses_nothing_if_the_first_attempt_is_in_doubt(
    scripted_node, shared_node, connect, wall_clock, seconds
):
    wall_clock.shift(seconds)
    counters = connect(scripted_node(response(502)), shared_node)
    buffer = counters.buffer(interval=60)
    buffer.add(f"doubt{seconds}")
    assert [buffer.flush(60), buffer.flush(60)] == [False, True]
    assert counters.count(f"doubt{seconds}") == 1


def test_a_sender_that_survives_a_fork_does_not_send_its_parents_batch(
    scripted_node, connect, monkeypatch
):
    """Under gevent, the sender is a greenlet, which goes on running in a forked child."""
    node = scripted_node(COUNTED)
    buffer = connect(node).buffer(interval=60)
    buffer.add("visits")
    monkeypatch.setattr("counter_client.buffer.sender.os", SimpleNamespace(getpid=lambda: "child"))
    buffer.flush(60)
    assert node.requests == []
