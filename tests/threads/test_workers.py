"""The worker pool, on a virtual clock."""

import threading
from unittest import mock

import pytest

from counter.threads.workers import WorkerPool
from tests.helpers import DEADLINE_S
from tests.simulation.scheduler import Process, Scheduler


class Harness(Scheduler):
    """A pool of two workers whose tasks take ten seconds.

    `started` lists (key, start time in seconds) for each task.
    """

    def start(self):
        self.started = []
        with self.creating_pools_for(Process()):
            self.pool = WorkerPool("test", 2, self._task)

    def _task(self, key):
        self.started.append((key, round(self.now)))
        self.sleep(10)


@pytest.fixture
def harness():
    harness = Harness()
    with harness.installed():
        harness.start()
        yield harness


def test_keys_run_in_the_order_in_which_they_are_due(harness):
    for key, delay_s in {"c": 3, "b": 2, "a": 1}.items():
        harness.pool.submit(key, delay_s)
    harness.run_until(99)
    assert harness.started == [("a", 1), ("b", 2), ("c", 11)]


def test_submissions_of_a_waiting_key_are_coalesced_into_the_earliest(harness):
    for delay_s in (5, 2, 7):
        harness.pool.submit("a", delay_s)
    harness.run_until(99)
    assert harness.started == [("a", 2)]


def test_a_slow_key_occupies_only_one_worker(harness):
    harness.pool.submit("slow")
    harness.run_until(1)
    harness.pool.submit("slow")
    harness.pool.submit("other", 1)
    harness.run_until(99)
    assert harness.started == [("slow", 0), ("other", 2), ("slow", 10)]


@pytest.mark.parametrize("timeout_s, expected_s", [(5, 5), (50, 20)])
def test_wait_until_idle_waits_for_the_tasks_or_the_timeout(harness, timeout_s, expected_s):
    def run_all():
        for key in "abc":
            harness.pool.submit(key)
        harness.pool.wait_until_idle(timeout_s)
        returned_at.append(round(harness.now))

    returned_at = []
    harness.spawn(Process(), run_all)
    harness.run_until(99)
    assert returned_at == [expected_s]


def test_threads_start_only_when_the_others_are_busy(harness):
    assert harness.pool._threads == []
    for now, key in ((0, "a"), (20, "b"), (40, "c")):
        harness.run_until(now)
        harness.pool.submit(key)
    assert len(harness.pool._threads) == 1


def test_a_pool_recovers_from_a_thread_shortage():
    done = threading.Event()
    pool = WorkerPool("test", 1, lambda _: done.set())
    with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
        pool.submit("a")
    pool.submit("a")
    assert done.wait(DEADLINE_S)
    pool.stop()
