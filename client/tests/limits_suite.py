"""Runs the tests of the package `limits` with a counter as the storage.

test_client_programs.py puts this file into the source distribution of `limits`, among its
tests, and COUNTER_URI into the environment.
"""

import os
import time

import pytest
from counter_client.limits import CounterStorage
from limits.storage import storage_from_string

from tests import test_storage, test_strategy

URI = os.environ["COUNTER_URI"]


@pytest.fixture(autouse=True)
def start_with_a_window():
    """Let the next second be an even one, where windows of two seconds begin.

    The tests expect a window to begin with the first hit, at the start of a second.
    """
    storage_from_string(URI).reset()
    while int(time.time()) % 2 == 0:
        time.sleep(0.01)


def choose_storage(tests, names, values):
    """Return a class of tests that use one storage instead of all storages of `limits`."""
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
