"""Fixtures for several tests."""

import contextlib
import signal

import pytest

from tests.helpers import DEADLINE_S, Process, run_node, wait_until

if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:  # by nohup; nodes would ignore it, too
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


@pytest.fixture
def start_node():
    """Return a function that starts a node in this process, and returns a client of it.

    Its arguments are fields of Config.  All nodes end with the test.
    """
    with contextlib.ExitStack() as nodes:
        yield lambda **options: nodes.enter_context(run_node(**options))


@pytest.fixture
def node(start_node):
    """Return a client of a new node that has no peers."""
    return start_node()


@pytest.fixture
def cluster(start_node):
    """Return clients of three new nodes that know each other."""
    nodes = [start_node()]
    for _ in range(2):
        nodes.append(start_node(peers=(nodes[-1].address,)))
    wait_until(lambda: all(len(node.node.membership.active()) == 2 for node in nodes))
    wait_until(lambda: all(node.get("/readyz").ok for node in nodes))
    return nodes


@pytest.fixture
def start_process():
    """Return a function that starts a node as a process, with command-line arguments."""
    processes = []

    def start(*arguments, **options):
        processes.append(Process(*arguments, **options))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        assert "Traceback" not in process.log


@pytest.fixture(autouse=True)
def requests_wait_longer(monkeypatch):
    """Let requests such as ?acks=2 wait as long as wait_until(), for slow machines."""
    monkeypatch.setattr("counter.api.parameters.DEFAULT_TIMEOUT_S", DEADLINE_S)


@pytest.fixture(autouse=True)
def no_discovery_grace(monkeypatch):
    """Spare each test's first reset or bounded increment the wait for peers to turn up."""
    monkeypatch.setattr("counter.cluster.joining.DISCOVERY_GRACE_S", 0.0)


@pytest.fixture(autouse=True)
def no_bug_is_logged(caplog):
    """Fail a test if a node has logged an exception: it does so only for bugs."""
    yield
    exceptions = [record for record in caplog.get_records("call") if record.exc_info]
    assert exceptions == []
