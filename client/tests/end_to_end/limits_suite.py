"""Runs the `limits` package's own tests against our storage.

test_deployments.py copies this file into the test folder of the `limits` source distribution.
It includes every test that takes a storage, except those of the moving-window strategy.
"""

import time

import pytest
from counter_client.limits import AsyncCounterStorage, CounterStorage
from limits.storage import storage_from_string
from tests.aio import test_storage as test_async_storage
from tests.aio import test_strategy as test_async_strategy
from tests.integration import test_concurrency

from tests import test_storage, test_strategy

OPTIONS = {"timeout": 20, "deadline": 60}  # the machine may be busy
SYNC = {"uri": "counter://", "expected_instance": CounterStorage}  # uses COUNTER_SERVERS
ASYNC = {"uri": "async+counter://", "expected_instance": AsyncCounterStorage}
LONGEST_TEST_S = 10


@pytest.fixture(autouse=True)
def align_with_a_window():
    """Start each test in an odd second, and not just before the end of a minute.

    Many tests expect the first hit to open a window, but our windows are aligned to the clock.
    """
    storage_from_string(SYNC["uri"], **OPTIONS).reset()
    while int(time.time()) % 2 == 0 or time.time() % 60 > 60 - LONGEST_TEST_S:
        time.sleep(0.01)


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
