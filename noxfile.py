"""The project's checks. `nox` runs the default check, and `nox --list` shows every session.

The sessions with the tag "ci" are the steps of .ci/run, which installs the programs they need.
"""

import os
import tempfile
from pathlib import Path

import nox

nox.options.reuse_venv = "yes"

PINNED = ("--constraint", ".ci/constraints.txt")
BIOME = ("npx", "--yes", "@biomejs/biome@2.6.13")  # conda-forge has only older versions.
# Tests wait for nodes about half of the time, so it takes four workers to keep two cores busy.
PYTEST = ("-m", "pytest", "-q", "-n", "4")
# Include the heavy tests, skip none for lack of a program, and print the slowest.
EVERYTHING = ("-m", "heavy or not heavy", "--require-all", "--durations", "15")
SCENARIOS = "tests/scenarios"

# This folder lasts for one run of nox.
temporary_folder = tempfile.TemporaryDirectory(prefix="counter-tools-")
TOOLS = Path(temporary_folder.name)


# The default check


@nox.session(venv_backend="micromamba", tags=["ci"])
def lint(session: nox.Session) -> None:
    """Lint the Python, JavaScript, CSS, shell scripts and workflows, and check the formatting."""
    install_linters(session)
    session.run("ruff", "check")
    session.run("ruff", "format", "--check")
    session.run(*BIOME, "ci", "--error-on-warnings", external=True)
    session.run("shellcheck", *find_shell_scripts(session))
    session.run("actionlint")


@nox.session(tags=["ci"])
def mypy(session: nox.Session) -> None:
    """Check the types."""
    session.install(*PINNED, "--editable", ".[test]", "mypy", "types-requests")
    session.run("mypy")


@nox.session
def tests(session: nox.Session) -> None:
    """Run the default tests. Arguments after -- go to pytest."""
    session.install(*PINNED, "--editable", ".[test]")
    session.run("python", *PYTEST, *session.posargs)


# The other sessions


@nox.session(name="format", venv_backend="micromamba", default=False)
def format_(session: nox.Session) -> None:
    """Format the Python, JavaScript and CSS, and sort the imports."""
    install_linters(session)
    session.run("ruff", "check", "--select=I", "--fix")
    session.run("ruff", "format")
    session.run(*BIOME, "format", "--write", external=True)


@nox.session(default=False, tags=["ci"])
def all_tests(session: nox.Session) -> None:
    """Run all tests but the simulation, with the heavy ones and Windows under Wine. Needs root."""
    session.install(*PINNED, "--editable", ".[test,heavy]")
    image = TOOLS / "image"
    session.run_install(".ci/install-base-image", image, external=True)
    windows = TOOLS / "windows"
    session.run_install(".ci/install-windows-python", windows, external=True)
    geckodriver = TOOLS / "geckodriver"  # It is not in apt on Debian 12.
    create = ["micromamba", "create", "--quiet", "--yes", "--channel", "conda-forge"]
    session.run_install(*create, "--prefix", geckodriver, "geckodriver", external=True)

    path = f"{windows}/bin:{image}/bin:{os.environ['PATH']}:{geckodriver}/bin"
    options = [*EVERYTHING, "--ignore", SCENARIOS]
    session.run("python", *PYTEST, *options, *session.posargs, env={"PATH": path})


@nox.session(default=False, tags=["ci"])
def simulation(session: nox.Session) -> None:
    """Run all simulated scenarios, random schedules and mutations, under the race detector."""
    session.install(*PINNED, "--editable", ".[test]")
    options = [*EVERYTHING, "-o", "usefixtures=race_detector", SCENARIOS]
    session.run("python", *PYTEST, *options, *session.posargs)


# Helpers


def install_linters(session: nox.Session) -> None:
    session.conda_install("--file", ".ci/linters.txt", channel="conda-forge")
    session.install(*PINNED, "ruff")


def find_shell_scripts(session: nox.Session) -> list[str]:
    """Return the files that have a shell's #! line, since our scripts have no extension."""
    command = ["git", "grep", "--untracked", "--files-with-matches", "^#!.*sh$"]
    return str(session.run(*command, external=True, silent=True)).splitlines()
