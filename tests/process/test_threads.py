"""Named threads, worker pools and waiting."""

import math
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from counter.process.threads import Threads, WorkerPool
from counter.process.waiting import Progress
from tests.helpers import DEADLINE_S, wait_until


@pytest.fixture
def threads():
    threads = Threads()
    yield threads
    threads.stop(DEADLINE_S)


def list_threads(prefix):
    return sorted(each.name for each in threading.enumerate() if each.name.startswith(prefix))


class Jobs:
    """A pool of two workers. A job whose name starts with "slow" runs until `may_end` is set."""

    def __init__(self, threads):
        self.may_end = threading.Event()
        self.started = queue.SimpleQueue()
        self.pool = WorkerPool(threads, "test", 2, self._work)

    def _work(self, job):
        self.started.put(job)
        if job.startswith("slow"):
            self.may_end.wait()

    def start(self, job):
        self.pool.submit(job)
        assert self.started.get(timeout=DEADLINE_S) == job

    def wait_for(self, job):
        wait_until(lambda: not self.pool.is_busy_with(job))


@pytest.fixture
def jobs(threads):
    jobs = Jobs(threads)
    yield jobs
    jobs.may_end.set()


@pytest.mark.quick
def test_a_slow_job_occupies_only_one_worker(jobs):
    jobs.start("slow")
    jobs.pool.submit("slow")
    jobs.start("other")


@pytest.mark.quick
def test_submissions_of_a_running_job_are_coalesced_into_one_more_run(jobs):
    jobs.start("slow")
    for _ in range(3):
        jobs.pool.submit("slow")
    jobs.may_end.set()
    jobs.wait_for("slow")
    assert jobs.started.qsize() == 1


def test_workers_start_only_when_the_others_are_busy_and_up_to_the_size(jobs):
    assert list_threads("test-") == []
    for job in "abc":
        jobs.start(job)
        jobs.wait_for(job)
    assert list_threads("test-") == ["test-0"]
    for number in range(3):
        jobs.pool.submit(f"slow {number}")
    assert list_threads("test-") == ["test-0", "test-1"]


def test_a_pool_recovers_from_a_thread_shortage(jobs):
    with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
        jobs.pool.submit("a")
    jobs.start("a")


def test_a_repeated_task_runs_again_after_it_has_failed(threads, caplog):
    task = mock.Mock(side_effect=[ValueError, *[None] * 99_999])
    threads.repeat("test", task, pause_s=0.01)
    wait_until(lambda: task.call_count > 1)
    assert caplog.messages == ["test failed"]
    caplog.clear()


@pytest.mark.quick
def test_stop_wakes_and_joins_every_kind_of_thread(threads, jobs):
    threads.repeat("test-pausing", lambda: None, pause_s=9999)
    jobs.start("a")
    threads.stop(DEADLINE_S)
    assert list_threads("test-") == []


def test_waiting_ends_when_notified_or_at_the_timeout(monkeypatch):
    monkeypatch.setattr("counter.process.waiting.POLL_S", math.inf)  # Only notify() can help.
    progress, is_done = Progress(), mock.Mock(side_effect=[False, True])
    assert not progress.wait_until(lambda: False, timeout_s=0.01)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(progress.wait_until, is_done, 2 * DEADLINE_S)
        wait_until(lambda: is_done.called)
        progress.notify()
        assert waiting.result(DEADLINE_S)
