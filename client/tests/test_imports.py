"""What importing the library loads, and what it needs."""

import subprocess
import sys
from pathlib import Path

import pytest

CLIENT = Path(__file__).parents[1]


def list_library_modules():
    """Return the names of all modules except the command's."""
    modules = []
    for path in sorted(CLIENT.glob("counter_client/**/*.py")):
        parts = path.relative_to(CLIENT).with_suffix("").parts
        if parts[1] not in ("cli", "__main__"):
            modules.append(".".join(parts).removesuffix(".__init__"))
    return modules


# Reading a module's members also carries out its lazy imports.
IMPORT_THE_LIBRARY = f"""
import importlib, inspect
for name in {list_library_modules()!r}:
    inspect.getmembers(importlib.import_module(name))
"""


def evaluate(expression, *, after):
    """Run the program `after` in a new interpreter, and return an expression's value as text."""
    program = f"import sys\n{after}\nprint({expression})"
    return subprocess.check_output([sys.executable, "-c", program], cwd=CLIENT, text=True).strip()


def test_the_whole_library_works_without_click_and_rich(shared_node):
    pytest.importorskip("limits")
    program = f"sys.modules.update(click=None, rich=None)\n{IMPORT_THE_LIBRARY}"
    program += "from counter_client import Counters"
    increment = f"Counters({shared_node!r}, timeout=20, deadline=60).increment('no extras')"
    assert evaluate(increment, after=program) == "1"


def test_the_library_never_imports_the_command():
    pytest.importorskip("limits")
    assert evaluate("'counter_client.cli' in sys.modules", after=IMPORT_THE_LIBRARY) == "False"


def test_the_meter_is_loaded_only_on_demand():
    is_loaded = "'counter_client.meter' in sys.modules"
    assert evaluate(is_loaded, after="from counter_client import Counters") == "False"
    assert evaluate(is_loaded, after="from counter_client import Meter") == "True"


@pytest.mark.parametrize("name", ["Meter", "EventsRefused", "meter.is_invalid_event"])
def test_the_meters_names_need_no_further_import(name):
    assert evaluate(f"callable(counter_client.{name})", after="import counter_client") == "True"


def test_a_star_import_includes_the_meter():
    assert evaluate("isinstance(Meter, type)", after="from counter_client import *") == "True"
