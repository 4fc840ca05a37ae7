"""A busy node is pinned to one core, and stays there only while it fills that core."""

import contextlib
import os
import sys
import textwrap
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from counter.process import affinity
from tests.helpers import PROGRAM, run_program

if sys.platform != "linux" or len(os.sched_getaffinity(0)) < 2:
    pytest.skip("requires Linux and two cores", allow_module_level=True)


THIS_THREAD = 0
ALL_CORES = os.sched_getaffinity(THIS_THREAD)


@pytest.fixture
def run_for_a_second(monkeypatch):
    """A function that lets a second pass in which this process seems to use some CPU time."""
    clocks = SimpleNamespace(monotonic=Mock(return_value=0), process_time=Mock(return_value=0))
    monkeypatch.setattr(affinity, "time", clocks)
    pinner = affinity.CorePinner()

    def run(*, cpu_s):
        clocks.monotonic.return_value += 1
        clocks.process_time.return_value += cpu_s
        pinner.check()

    yield run
    monkeypatch.undo()
    for thread_id in os.listdir("/proc/self/task"):
        with contextlib.suppress(OSError):  # The thread may have ended.
            os.sched_setaffinity(int(thread_id), ALL_CORES)


@pytest.fixture
def start_thread():
    """A function that starts a thread, which waits until the test ends, and returns its id."""
    has_ended = threading.Event()

    def start():
        thread = threading.Thread(target=has_ended.wait)
        thread.start()
        return thread.native_id

    yield start
    has_ended.set()


def test_a_node_with_little_to_do_may_use_any_core(run_for_a_second):
    run_for_a_second(cpu_s=0.3)
    assert os.sched_getaffinity(THIS_THREAD) == ALL_CORES


def test_all_threads_of_a_saturated_node_stay_on_one_core(run_for_a_second, start_thread):
    thread_id = start_thread()

    run_for_a_second(cpu_s=1.0)
    [core] = os.sched_getaffinity(THIS_THREAD)
    run_for_a_second(cpu_s=1.0)

    assert os.sched_getaffinity(THIS_THREAD) == {core}
    assert os.sched_getaffinity(thread_id) == {core}


def test_a_busy_node_is_pinned_before_it_fills_a_core(run_for_a_second):
    """Until a node is pinned, its threads spend part of their time waiting for the GIL."""
    run_for_a_second(cpu_s=0.5)
    assert len(os.sched_getaffinity(THIS_THREAD)) == 1


def test_a_node_that_has_to_share_its_core_is_released(run_for_a_second, start_thread):
    run_for_a_second(cpu_s=1.0)
    started_while_pinned = start_thread()

    run_for_a_second(cpu_s=0.5)

    assert os.sched_getaffinity(THIS_THREAD) == ALL_CORES
    assert os.sched_getaffinity(started_while_pinned) == ALL_CORES


def test_a_node_keeps_to_the_cores_that_the_operator_has_chosen(run_for_a_second):
    chosen = {max(ALL_CORES)}
    os.sched_setaffinity(THIS_THREAD, chosen)

    run_for_a_second(cpu_s=1.0)
    assert os.sched_getaffinity(THIS_THREAD) == chosen
    run_for_a_second(cpu_s=0.1)
    assert os.sched_getaffinity(THIS_THREAD) == chosen


def test_unpinning_does_not_undo_an_operators_taskset(run_for_a_second):
    run_for_a_second(cpu_s=1.0)
    chosen = {min(ALL_CORES - os.sched_getaffinity(THIS_THREAD))}
    os.sched_setaffinity(THIS_THREAD, chosen)

    for cpu_s in 0.1, 1.0, 0.1:
        run_for_a_second(cpu_s=cpu_s)
        assert os.sched_getaffinity(THIS_THREAD) == chosen


def test_with_no_pinning_a_node_does_not_even_fork(start_process):
    without_fork = "import os, counter_server; os.fork = os.abort; counter_server.main()"
    program = ["env", f"PYTHONPATH={PROGRAM.parent}", sys.executable, "-c", without_fork]
    node = start_process("--no-pinning", program=program)
    assert node.client.post("/increment").ok


def test_a_failure_to_pin_is_ignored(run_for_a_second, monkeypatch):
    monkeypatch.setattr(os, "sched_setaffinity", Mock(side_effect=PermissionError))
    run_for_a_second(cpu_s=1.0)
    assert os.sched_getaffinity(THIS_THREAD) == ALL_CORES


def can_be_pinned_after(statement, *, has_gil=True):
    """Ask a new process, because this one has threads and so must not fork."""
    program = f"""
        import os, signal, sys
        from unittest.mock import Mock
        from counter.process import affinity
        sys._is_gil_enabled = lambda: {has_gil}
        {statement}
        print(affinity.can_be_pinned())
    """
    return run_program(sys.executable, "-c", textwrap.dedent(program), cwd=PROGRAM.parent).strip()


@pytest.mark.parametrize("has_gil", [True, False])
def test_only_a_python_with_a_gil_is_pinned(has_gil):
    assert can_be_pinned_after("pass", has_gil=has_gil) == str(has_gil)


@pytest.mark.parametrize(
    "sandbox",
    ["Mock(side_effect=PermissionError)", "lambda *_: os.kill(os.getpid(), signal.SIGKILL)"],
    ids=["refuses", "kills"],
)
def test_a_node_survives_a_sandbox_that_forbids_pinning(sandbox):
    assert can_be_pinned_after(f"os.sched_setaffinity = {sandbox}") == "False"
