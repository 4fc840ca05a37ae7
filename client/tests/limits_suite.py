"""Runs the `limits` package's own tests against our storage.

test_deployments.py copies this file into the test folder of the `limits` source distribution.
"""

import time

import pytest
from counter_client.limits import CounterStorage
from limits.storage import storage_from_string

from tests import test_storage, test_strategy

URI = "counter://"  # uses COUNTER_SERVERS


@pytest.fixture(autouse=True)
def align_with_a_window():
    """Start each test in an odd second, just before a two-second window begins.

    The tests expect the first hit to open a window, but our windows are aligned to the clock.
    """
    storage_from_string(URI).reset()
    while int(time.time()) % 2 == 0:
        time.sleep(0.01)


def choose_storage(tests, names, values):
    """Copy a test class, replacing its list of storages with ours."""
    methods = {name: test for name, test in vars(tests).items() if name.startswith("test_")}
    copy = type(tests.__name__, (), methods)
    return pytest.mark.parametrize(names, [values])(copy)


TestBaseStorage = test_storage.TestBaseStorage
TestStorageErrors = test_storage.TestStorageErrors
TestConcreteStorages = choose_storage(
    test_storage.TestConcreteStorages,
    "uri, args, expected_instance, fixture",
    (URI, {}, CounterStorage, None),
)
TestFixedWindow = choose_storage(
    test_strategy.TestFixedWindow, "uri, args, fixture", (URI, {}, None)
)
