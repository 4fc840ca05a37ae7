"""Runs the `limits` package's own tests against our storage.

test_deployments.py copies this file into the test folder of the `limits` source distribution.
It includes every test that takes a storage, except those of the moving-window strategy.
"""

import asyncio
import threading
import time

import pytest
from counter_client.limits import AsyncCounterStorage, CounterStorage
from tests.aio import test_storage as test_async_storage
from tests.aio import test_strategy as test_async_strategy
from tests.integration import test_concurrency

from counter.config import Config
from counter_server import running
from tests import test_storage, test_strategy

OPTIONS = {"timeout": 20, "deadline": 60}  # the machine may be busy
SYNC = {"uri": "counter://", "expected_instance": CounterStorage}  # uses COUNTER_SERVERS
ASYNC = {"uri": "async+counter://", "expected_instance": AsyncCounterStorage}

# Some tests wait for the next whole second, and then expect a new two-second window. Ours begin
# on even seconds, so each test starts partway through an odd second, early in a minute.
START_TIME = 1_800_000_001.1

real_sleep = time.sleep
real_async_sleep = asyncio.sleep


@pytest.fixture
def virtual_time(monkeypatch):
    """Make `time.time()` advance only when the test sleeps.

    Some tests allow 30 ms for several requests, which take longer than that on a busy machine.
    """
    now = START_TIME

    def sleep(seconds):
        nonlocal now
        if threading.current_thread() is threading.main_thread():
            now += seconds
        else:
            real_sleep(seconds)  # Only the test's own thread moves the clock.

    async def async_sleep(seconds):
        sleep(seconds)
        await real_async_sleep(0)  # Let other tasks run.

    monkeypatch.setattr(time, "time", lambda: now)
    monkeypatch.setattr(time, "sleep", sleep)
    monkeypatch.setattr(asyncio, "sleep", async_sleep)


@pytest.fixture(autouse=True)
def run_node(virtual_time, monkeypatch):
    """Run a new node in this process, so that it shares the test's clock."""
    config = Config(port=0, heartbeat_interval=0.1, drain_timeout=0)
    with running(config) as (node, server):
        monkeypatch.setenv("COUNTER_SERVERS", f"127.0.0.1:{server.server_port}")
        while not node.cluster.has_joined:
            real_sleep(0.01)
        yield


def choose_storage(tests, storage):
    """Copy a test class, replacing its lists of storages with ours."""
    members = {name: value for name, value in vars(tests).items() if name.isupper()}
    for name, test in vars(tests).items():
        if name.startswith("test_") and "moving_window" not in name:
            marks = getattr(test, "pytestmark", [])
            test.pytestmark = [mark for mark in marks if mark.name != "parametrize"]
            members[name] = test
    for name, value in (storage | {"args": OPTIONS, "fixture": None}).items():
        members[name] = pytest.fixture(name=name)(lambda self, value=value: value)
    return type(tests.__name__, (), members)


TestStorage = choose_storage(test_storage.TestConcreteStorages, SYNC)
TestFixedWindow = choose_storage(test_strategy.TestFixedWindow, SYNC)
TestSlidingWindow = choose_storage(test_strategy.TestSlidingWindow, SYNC)
TestConcurrency = choose_storage(test_concurrency.TestConcurrency, SYNC)

TestAsyncStorage = choose_storage(test_async_storage.TestConcreteStorages, ASYNC)
TestAsyncFixedWindow = choose_storage(test_async_strategy.TestAsyncFixedWindow, ASYNC)
TestAsyncSlidingWindow = choose_storage(test_async_strategy.TestAsyncSlidingWindow, ASYNC)
TestAsyncConcurrency = choose_storage(test_concurrency.TestAsyncConcurrency, ASYNC)
