"""The project's checks. `nox` runs the default check, and `nox --list` shows every session.

The sessions with the tag "ci" are the steps of .ci/run, which installs the programs they need.
"""

import os
import tempfile
from pathlib import Path

import nox

nox.options.reuse_venv = "yes"

PINNED = ("--constraint", ".ci/constraints.txt")
# Tests wait for nodes about half of the time, so it takes four workers to keep two cores busy.
PYTEST = ("-m", "pytest", "-q", "-n", "4")

# Besides the machine's own Python: the oldest supported one, the newest, and one without the GIL.
OTHER_PYTHONS = ["python=3.10", "python=3.15", "python-freethreading=3.14"]

PYPY_TESTS = [
    "tests/disk",
    "tests/http/test_connections.py",
    "tests/http/test_tls.py",
    "tests/process/test_affinity.py",
    "tests/store/test_garbage.py",
    "tests/test_counter_server.py",
    "tests/test_end_to_end.py",
    "tests/upgrades",
]

# This folder lasts for one run of nox. It holds a chroot into which the project is mounted, so it
# has to be outside the project.
temporary_folder = tempfile.TemporaryDirectory(prefix="counter-tools-")
TOOLS = Path(temporary_folder.name)


# The default check


@nox.session(venv_backend="micromamba", tags=["ci"])
def lint(session: nox.Session) -> None:
    """Lint the Python, JavaScript, CSS, shell scripts and workflows, and check the formatting."""
    install_linters(session)
    session.run("ruff", "check")
    session.run("ruff", "format", "--check")
    session.run("biome", "ci", "--error-on-warnings")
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
    session.run("biome", "format", "--write")


@nox.session(default=False, tags=["ci"])
def all_tests(session: nox.Session) -> None:
    """Run all tests, including the heavy ones and Windows nodes under Wine. Needs root."""
    session.install(*PINNED, "--editable", ".[test,heavy]")
    debian = install_debian_13(session)
    session.run_install(".ci/install-base-image", debian, external=True)
    windows = TOOLS / "windows"
    session.run_install(".ci/install-windows-python", windows, external=True)
    geckodriver = install_from_conda(session, "geckodriver")  # It is not in apt on Debian 12.

    path = f"{windows}/bin:{debian}/bin:{os.environ['PATH']}:{geckodriver}/bin"
    options = ["--require-all", "-m", "heavy or not heavy"]
    session.run("python", *PYTEST, *options, *session.posargs, env={"PATH": path})


@nox.session(default=False, tags=["ci"])
def races(session: nox.Session) -> None:
    """Run the simulated scenarios under the race detector."""
    session.install(*PINNED, "--editable", ".[test]")
    options = ["--require-all", "-o", "usefixtures=race_detector"]
    session.run("python", *PYTEST, *options, "tests/simulation")


@nox.session(python=False, default=False, tags=["ci"])
def pypy(session: nox.Session) -> None:
    """Run the end-to-end, durability and erasure tests on PyPy. Needs root."""
    in_debian_13 = install_debian_13(session) / "bin/in-debian-13"
    session.run(in_debian_13, "pypy3", "-m", "pytest", "-q", "--require-all", *PYPY_TESTS)


@nox.session(python=False, default=False, tags=["ci"])
@nox.parametrize("package", OTHER_PYTHONS, ids=OTHER_PYTHONS)
def other_python(session: nox.Session, package: str) -> None:
    """Run the default tests on another version of Python."""
    python = install_from_conda(session, package, "pip") / "bin/python"
    session.run_install(python, "-m", "pip", "install", "-q", *PINNED, "--editable", ".[test]")
    session.run(python, *PYTEST, "--require-all", *session.posargs)


# Helpers


def install_linters(session: nox.Session) -> None:
    session.conda_install("--file", ".ci/linters.txt", channel="conda-forge")
    session.install(*PINNED, "ruff")


def find_shell_scripts(session: nox.Session) -> list[str]:
    """Return the files that have a shell's #! line, since our scripts have no extension."""
    command = ["git", "grep", "--untracked", "--files-with-matches", "^#!.*sh$"]
    return str(session.run(*command, external=True, silent=True)).splitlines()


def install_debian_13(session: nox.Session) -> Path:
    """Return the folder of a small Debian 13, which the sessions of one run share."""
    folder = TOOLS / "debian"
    if not folder.exists():
        session.run_install(".ci/install-debian-13", folder, external=True)
    return folder


def install_from_conda(session: nox.Session, *packages: str) -> Path:
    """Install packages from conda-forge in a new folder, and return that folder."""
    folder = TOOLS / packages[0].replace("=", "-")
    options = ["--quiet", "--yes", "--prefix", str(folder), "--channel", "conda-forge"]
    session.run_install("micromamba", "create", *options, *packages, external=True)
    return folder
