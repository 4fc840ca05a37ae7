"""Helpers for testing applications that use the client.

`FakeCounters` counts in memory:

    def test_order_is_counted():
        counters = FakeCounters()
        place_order(counters)
        assert counters.count("orders") == 1

`run_node` and the pytest fixture `counter_node` start a real node, which requires the
counter-server package.
"""

import contextlib
import re
import subprocess
import sys
import threading
from collections.abc import Iterator

from .fake import FakeCounters

__all__ = ["FakeCounters", "run_node"]

STARTUP_TIMEOUT_S = 60.0


@contextlib.contextmanager
def run_node(*arguments: str) -> Iterator[str]:
    """Run a real node on a free port, yield its URL, and kill it afterwards.

    Args:
        *arguments: Extra command-line arguments for counter-server.

    Raises:
        RuntimeError: The node exited, or was not listening within a minute. The message
            contains its log.
    """
    command = [sys.executable, "-m", "counter_server", "--port", "0"]
    # A new node holds requests until other nodes have had a heartbeat interval to find it.
    command += ["--heartbeat-interval", "0.1", *arguments]
    with subprocess.Popen(command, stderr=subprocess.PIPE, encoding="utf-8") as process:
        assert process.stderr is not None
        # The node would block on a full pipe if nobody read its log.
        reader = threading.Thread(target=process.stderr.read, name="counter-log", daemon=True)
        try:
            address = _wait_for_address(process)
            reader.start()
            yield f"http://{address}"
        finally:
            process.kill()
            if reader.is_alive():
                reader.join()


def _wait_for_address(process: subprocess.Popen[str]) -> str:
    """Read a starting node's log until it reports the address that it listens on."""
    assert process.stderr is not None
    # Reading a pipe cannot time out, but killing the node closes the pipe.
    watchdog = threading.Timer(STARTUP_TIMEOUT_S, process.kill)
    watchdog.name = "counter-startup"
    watchdog.start()
    output = ""
    try:
        for line in process.stderr:
            if listening := re.search(r"listening: addr=(\S+)", line):
                return listening[1]
            output += line
    finally:
        watchdog.cancel()
        watchdog.join()
    raise RuntimeError(f"the node failed to start within {STARTUP_TIMEOUT_S:g} s: {output}")


with contextlib.suppress(ImportError):  # only the fixture needs pytest
    import pytest

    @pytest.fixture
    def counter_node() -> Iterator[str]:
        """The URL of a real node that runs for the duration of the test."""
        with run_node() as url:
            yield url
