"""Checks that run before a node imports anything else. This file must also run on old Pythons."""

import importlib.util
import signal
import sys

MIN_PYTHON_VERSION = (3, 15)


def check() -> None:
    """Exit with one line of advice unless this Python installation can run a node."""
    # With Python's own handler, pressing Ctrl-C during the imports would print a traceback.
    signal.signal(signal.SIGINT, signal.SIG_DFL)

    if sys.version_info < MIN_PYTHON_VERSION:
        sys.exit(
            f"Python 3.15 or later is required, but {sys.executable} is older; install it and"
            " recreate any virtual environment, or let uv download it: uv run counter_server.py"
        )
    if not _is_installed("requests"):
        sys.exit(f"requests is not installed; run: {suggest_install_command()}")


def suggest_install_command() -> str:
    """Return the shell command that is most likely to install or upgrade requests here."""
    is_system_python = sys.prefix == sys.base_prefix
    if is_system_python and sys.platform != "win32":
        # Many systems do not let pip install packages outside a virtual environment (PEP 668).
        return f"{sys.executable} -m venv .venv && . .venv/bin/activate && pip install requests"
    if not _is_installed("pip"):
        # uv creates virtual environments without pip.
        return "uv pip install --upgrade requests"
    return f"{sys.executable} -m pip install --upgrade requests"


def _is_installed(package: str) -> bool:
    return importlib.util.find_spec(package) is not None
