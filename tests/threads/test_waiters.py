"""Requests wait in their threads until their conditions become true."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from counter.threads.waiters import Waiters
from tests.helpers import DEADLINE_S, wait_until


def test_notify_wakes_only_the_waiters_whose_condition_is_true():
    waiters = Waiters()
    arrived = set()
    with ThreadPoolExecutor() as pool:
        first = pool.submit(waiters.wait, lambda: 1 in arrived, DEADLINE_S)
        second = pool.submit(waiters.wait, lambda: 2 in arrived, DEADLINE_S)
        wait_until(lambda: len(waiters) == 2)
        arrived.add(1)
        waiters.notify()
        assert first.result(DEADLINE_S / 2)
        assert len(waiters) == 1
        arrived.add(2)
        waiters.notify()
        assert second.result(DEADLINE_S / 2)


@pytest.mark.timeout(DEADLINE_S)
def test_no_request_waits_after_the_node_has_stopped():
    waiters = Waiters()
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(waiters.wait, lambda: False, DEADLINE_S)
        wait_until(lambda: len(waiters) == 1)
        waiters.close()
        assert not waiting.result(DEADLINE_S / 2)
    assert not waiters.wait(lambda: False, timeout_s=threading.TIMEOUT_MAX)
