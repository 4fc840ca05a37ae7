"""A signal handler that uses a buffer, or raises, neither hangs the process nor loses a count.

A real signal hits any given instant too rarely. So most of these tests run their handler from a
profiling hook, at each call and return in turn, which is where CPython runs signal handlers.
"""

import contextlib
import itertools
import signal
import subprocess
import sys
import threading
from functools import partial
from pathlib import Path

import pytest
from counter_client.buffer import Buffer, sender
from counter_client.transport.clock import ClusterClock
from counter_client.values import Receipt

from tests.helpers import DEADLINE_S, wait_until

CLIENT = Path(__file__).parents[1]


class Ledger:
    """A stand-in for a cluster, which applies each idempotency key once."""

    deadline = retry_window = 60.0

    def __init__(self):
        self._amounts_by_key = {}

    def write_rows(self, rows, *, key, **_options):
        assert len(rows) <= 1, "the batch has not been split"
        self._amounts_by_key.setdefault(key.text, sum(row.amount for row in rows))
        return Receipt(rejected=[], replayed=False, confirmed=True)

    @property
    def total(self):
        return sum(self._amounts_by_key.copy().values())


@pytest.fixture
def create_buffer(monkeypatch):
    """A function that returns a new buffer, which sends one row at a time, and its `Ledger`."""
    monkeypatch.setattr(sender, "batches", lambda rows: ([row] for row in rows))

    def create(interval):
        ledger = Ledger()
        options = {"clock": ClusterClock(), "interval": interval, "capacity": 9, "acks": 1}
        return Buffer(lambda: sender.Sender(ledger, **options)), ledger

    return create


@pytest.fixture
def no_threads(monkeypatch):
    """Leave all sending to the test, so that each run of a call takes the same steps."""
    monkeypatch.setattr(threading.Thread, "start", lambda _thread: None)


def interrupt(call, handler, step):
    """Run `handler` at the given step of `call`. Return False if the call has fewer steps."""
    steps = itertools.count()

    def hook(frame, event, function):
        # A `with` statement runs no handler between taking its lock and starting its block.
        is_signal_check = event == "call" or (
            event == "c_return" and function.__name__ != "__enter__"
        )
        is_in_buffer = frame.f_globals["__name__"].startswith("counter_client.buffer.")
        if is_signal_check and is_in_buffer and next(steps) == step:
            handler()

    sys.setprofile(hook)
    try:
        call()
    finally:
        sys.setprofile(None)
    return next(steps) > step


# Each call on a buffer, and the amount that it adds.
CALLS = {
    "add to a sum": (lambda views: views.add("a", 100), 100),
    "add a new sum": (lambda views: views.add("c", 100), 100),
    "close": (lambda views: views.close(DEADLINE_S), 0),
    "pending": (lambda views: views.pending, 0),
}


@pytest.mark.parametrize("inner", CALLS)
@pytest.mark.parametrize("outer", CALLS)
def test_a_call_from_a_handler_works_or_changes_nothing(create_buffer, no_threads, outer, inner):
    outer_call, outer_amount = CALLS[outer]
    inner_call, inner_amount = CALLS[inner]

    def run(step):
        views, ledger = create_buffer(interval=60)
        views.add("a", 1)
        views.add("b", 10)
        amounts = [11, outer_amount]

        def handler():
            with contextlib.suppress(sender.ReentrantCall):
                assert inner_call(views) is not False or inner == outer == "close"
                amounts.append(inner_amount)

        was_interrupted = interrupt(lambda: outer_call(views), handler, step)
        assert views.flush(DEADLINE_S)
        assert ledger.total == sum(amounts), step
        return was_interrupted

    assert len(list(itertools.takewhile(run, itertools.count()))) > 3


def test_a_handler_that_closes_the_buffer_during_a_request_goes_on(create_buffer, no_threads):
    views, ledger = create_buffer(interval=60)
    results = []

    def write_rows(rows, **options):
        results.append(views.close(DEADLINE_S))
        return Ledger.write_rows(ledger, rows, **options)

    ledger.write_rows = write_rows
    views.add("a")
    assert views.flush(DEADLINE_S)
    assert (results, ledger.total) == ([False], 1)


@pytest.mark.parametrize("outer", ["close", "pending"])
def test_a_handler_that_exits_during_a_call_loses_nothing(create_buffer, no_threads, outer):
    outer_call, _amount = CALLS[outer]
    for step in itertools.count():
        views, ledger = create_buffer(interval=60)
        views.add("a", 1)
        views.add("b", 10)
        has_exited = True
        with contextlib.suppress(SystemExit):
            has_exited = interrupt(partial(outer_call, views), sys.exit, step)

        assert views.flush(DEADLINE_S), step
        assert ledger.total == 11, step
        if not has_exited:
            break


def test_a_handler_that_raises_during_the_first_add_does_not_stop_later_sends(create_buffer):
    def run(step):
        views, ledger = create_buffer(interval=0.001)
        has_exited = True
        with contextlib.suppress(SystemExit):
            has_exited = interrupt(lambda: views.add("a"), sys.exit, step)
        views.add("a", 10)
        wait_until(lambda: ledger.total >= 10)
        return has_exited

    assert len(list(itertools.takewhile(run, itertools.count()))) > 3


@pytest.mark.parametrize("handler", ["sys.exit()", "views.close()", "views.add('unsent', 0)"])
def test_a_signal_does_not_end_the_flush_at_exit(shared_node, connect, handler):
    name = f"last chance/{handler}"
    program = f"""
import signal, sys
import counter_client
counter_client.buffer.sender.EXIT_TIMEOUT_S = {DEADLINE_S}
counters = counter_client.Counters({shared_node!r}, timeout={DEADLINE_S})
views = counters.buffer(interval=60)
views.add({name!r})
signal.signal(signal.SIGTERM, lambda *_: {handler})

def signal_once(rows, **options):
    del counters.write_rows
    signal.raise_signal(signal.SIGTERM)
    return counters.write_rows(rows, **options)

counters.write_rows = signal_once
"""
    done = subprocess.run([sys.executable, "-c", program], cwd=CLIENT, capture_output=True)
    assert done.returncode == 0
    assert b"Traceback" not in done.stderr
    assert connect(shared_node).count(name) == 1


BUSY_PROGRAM = """
import signal, sys
from counter_client import Counters

views = Counters(sys.argv[1], timeout=60, deadline=60).buffer(interval=0.01)
added, signals = 0, 0

def handle(*_):
    global signals
    try:
        views.add("busy/signals")
        signals += 1
        views.close(60)
    except RuntimeError:
        pass
    signal.setitimer(signal.ITIMER_REAL, 0.001)

signal.signal(signal.SIGALRM, handle)
signal.setitimer(signal.ITIMER_REAL, 0.001)
while signals < 100:
    views.add(f"busy/views/{added % 100}")
    added += 1
signal.signal(signal.SIGALRM, signal.SIG_IGN)
assert views.close(60)
print(added, signals)
"""


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="requires SIGALRM")
def test_a_busy_process_counts_exactly_under_real_signals(shared_node, counters):
    command = [sys.executable, "-c", BUSY_PROGRAM, shared_node]
    output = subprocess.check_output(command, cwd=CLIENT, timeout=DEADLINE_S)
    added, signals = map(int, output.split())
    assert counters.sum("busy/views/").total == added
    assert counters.count("busy/signals") == signals
