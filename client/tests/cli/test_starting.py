"""Starting the command: its optional packages, and what each subcommand loads."""

import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from counter_client.cli.group import SUBCOMMANDS, main

PROJECT = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
AS_SCRIPT = f"import pkgutil; pkgutil.resolve_name({PROJECT['scripts']['counter']!r})()"
AS_MODULE = "import runpy; runpy.run_module('counter_client', run_name='__main__')"

pytestmark = pytest.mark.usefixtures("run")  # It sets the variables that a subprocess needs.


def run_python(script, *arguments):
    command = [sys.executable, "-c", f"import sys; {script}", *arguments]
    return subprocess.run(command, capture_output=True, text=True)


@pytest.mark.parametrize("start", [AS_SCRIPT, AS_MODULE])
@pytest.mark.parametrize("package", ["click", "rich"])
def test_a_missing_package_gets_one_line_of_advice(start, package):
    result = run_python(f"sys.modules[{package!r}] = None; {start}", "get", "x")
    (line,) = result.stderr.splitlines()
    assert (result.returncode, result.stdout) == (1, "")
    assert f"needs {package}" in line and "[cli]" in line


@pytest.mark.parametrize("package", ["click", "rich"])
def test_importing_the_command_without_a_package_raises(package):
    result = run_python(f"sys.modules[{package!r}] = None; import counter_client.cli")
    error = result.stderr.splitlines()[-1]
    assert error.startswith("ModuleNotFoundError") and package in error


@pytest.mark.parametrize("subcommand, module", [("get", "reads"), ("incr", "writes")])
def test_a_subcommand_loads_no_other_and_nothing_for_a_terminal(subcommand, module):
    script = f"import atexit; atexit.register(lambda: print(*sys.modules)); {AS_MODULE}"
    loaded = set(run_python(script, subcommand, "starting").stdout.split())
    subcommands = {f"counter_client.cli{each}" for each, _function in SUBCOMMANDS.values()}
    assert loaded & subcommands == {f"counter_client.cli.{module}"}
    assert "rich" not in loaded


@pytest.mark.parametrize("name", SUBCOMMANDS)
def test_each_name_leads_to_its_subcommand(name):
    assert main.commands[name].name == name


def test_a_mistyped_subcommand_gets_a_suggestion(run):
    status, _, errors = run("stauts")
    assert (status, "Did you mean 'status'?" in errors) == (2, True)
