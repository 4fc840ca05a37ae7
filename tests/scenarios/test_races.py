"""Runs the code that takes a lock under tests/race_detector.py, which does the checking."""

import ast
import contextlib
from collections import Counter
from pathlib import Path

import pytest

from tests.helpers import run_node
from tests.structure.source_files import FILES, ROOT

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("race_detector")]

LOCK_TYPES = {"Lock", "RLock", "Condition", "Semaphore", "BoundedSemaphore"}


def count_locks(source):
    """Return how many locks a module creates, by a call or as a dataclass's default_factory."""
    factories = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call):
            factories += [node.func, *node.args, *(keyword.value for keyword in node.keywords)]
    return sum(ast.unparse(each).rpartition(".")[2] in LOCK_TYPES for each in factories)


def test_every_lock_of_the_server_is_declared(race_detector, network, disks):
    network.start("h1:1")
    declared = Counter(owner.__module__ for owner, _name in race_detector.declared_locks)
    for path in FILES:
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        created = count_locks(path.read_text(encoding="utf-8"))
        assert created == declared[module], f"declare each lock of {module} in race_detector.py"


def test_the_detector_notices_a_missing_lock(race_detector, network):
    node = network.start("h1:1")
    node.store._lock = contextlib.nullcontext()
    node.increment()
    assert race_detector.races
    race_detector.races.clear()


def test_writes_replication_and_cleanup(network, disks, short_lifetimes, trio, monkeypatch):
    monkeypatch.setattr("counter.store.state.COUNTERS_PER_LOCK", 1)
    for node in trio:
        assert node.request("POST /increments", {"a": 1, "b@1m": 2}, key="k").status == 200
        assert node.request("POST /increment/seats?max=5&strict=true").status == 200
    assert trio[0].request("POST /increments", {"a": 1, "b@1m": 2}, key="k").status == 200
    assert trio[0].request("POST /reset/seats?to=1").status == 200
    assert trio[0].request("DELETE /count/a").status == 200
    network.wait_until(lambda: trio[0].store.usage().garbage_rows == 0)


def test_nodes_that_crash_stop_and_join(network, trio):
    trio[1].increment()
    network.shut_down("h2:1")
    network.dns["unknown:1"] = []
    network.wait_until(network.start("h4:1", ["h1:1", "h2:1", "unknown:1"]).has_joined)
    network.kill("h3:1")
    trio[0].increment()
    network.wait_until(lambda: trio[0].app.replicator.failed_syncs)


def test_a_restart_and_a_failed_save(network, disks):
    node = network.start("h1:1")
    node.increment()
    network.shut_down("h1:1")
    node = network.start("h1:1", file=node.release_file())
    network.wait_until(node.has_joined)
    Path(node.config.data).unlink()
    network.wait_until(lambda: node.app.data_file.error)


def test_reads_and_connections_on_a_real_node(monkeypatch):
    monkeypatch.setattr("counter.store.snapshots.WORK_S", -1)  # Every report pauses.
    monkeypatch.setattr("counter.http.connections.REAP_INTERVAL_S", 0)
    with run_node(max_windows=1) as node:
        assert node.post("/increments?acks=1", json={"a@1d": 1}).ok
        for path in "/count/a", "/count/a@1d?last=2", "/counts", "/sum", "/peers", "/metrics":
            assert node.get(path).ok
        assert not node.get("/count", headers={"Host": "example.com"}).ok
        node.get("/watch", stream=True).close()


def test_the_token_cannot_be_handed_over_during_a_strict_write(network, trio):
    node, is_locked = trio[0], []

    def on_write(*_):
        is_locked.append(node.app.cluster.mutex._lock.locked())

    network.spawn(node, lambda: node.handle("POST /increment?strict=true", on_write=on_write))
    network.run(1)
    assert is_locked == [True]
