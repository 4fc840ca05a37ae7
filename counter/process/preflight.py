"""What a node checks before its slow imports. This file must also run on an old Python."""

import importlib.util
import signal
import sys


def check() -> None:
    """Exit with a line of advice unless this Python can run a node."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # or Ctrl-C in an import would print a traceback
    if sys.version_info < (3, 10):  # noqa: UP036 (macOS ships with 3.9)
        sys.exit(f"Python 3.10 or later is required, but {sys.executable} is older")
    if importlib.util.find_spec("requests") is None:
        command = f"{sys.executable} -m pip install requests"
        if sys.prefix == sys.base_prefix and sys.platform != "win32":  # pip may not install there
            command = "python3 -m venv .venv && . .venv/bin/activate && pip install requests"
        elif importlib.util.find_spec("pip") is None:  # an environment that uv has made
            command = "uv pip install requests"
        sys.exit(f"requests is not installed; run: {command}")
