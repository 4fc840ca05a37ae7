"""A node of its own for each test, and a function that runs `counter import-log` against it."""

import io
import sys

import pytest
from counter_client.testing import run_node


@pytest.fixture
def node_options():
    return []


@pytest.fixture
def counters(connect, node_options):
    with run_node(*node_options) as url:
        yield connect(url)


@pytest.fixture
def load(run, counters, tmp_path, monkeypatch):
    """A function that imports some lines. `stdin` has the answers to any questions."""

    def load(lines, *options, stdin=""):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
        log = tmp_path / "access.log"
        log.write_text("".join(lines))
        return run("import-log", log, *options, "--servers", counters.servers[0])

    return load
