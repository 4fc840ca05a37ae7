"""What applications have copied or stored with version 5.1.0 still works."""

import pickle
from pkgutil import resolve_name

import counter_client
import pytest
from counter_client import Recorded


@pytest.mark.parametrize(
    "module, name",
    [
        ("names", "MAX_NAME_BYTES"),
        ("spellings", "escape_segment"),
        ("values", "Bounded"),
        ("values", "WriteOptions"),
    ],
)
def test_an_import_from_an_old_example_works(module, name):
    assert resolve_name(f"counter_client.{module}:{name}") is getattr(counter_client, name)


def test_a_result_is_pickled_under_its_old_module():
    result = Recorded(total=900, balance=-5, crossed=[800])
    pickled = pickle.dumps(result, protocol=0)
    assert b"counter_client.meter\nRecorded\n" in pickled
    assert pickle.loads(pickled) == result
