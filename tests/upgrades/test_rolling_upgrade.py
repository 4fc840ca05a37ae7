"""Upgrading from the real 3.0.0 and going back, one node at a time, while clients keep counting.

The code of 3.0.0 and of its client comes from the Git history.
"""

import contextlib
import subprocess
import sys

import pytest

from tests.helpers import DEADLINE_S, PROGRAM, run_program, wait_until, write_private

pytestmark = pytest.mark.heavy

RELEASE_3_0 = "e7d40bda64212aa161a130700686bc3a032663ae"
CURRENT = PROGRAM.parent
KEY = {"Idempotency-Key": "order-1"}
EVERYWHERE = {"acks": 3, "timeout": 60}

# An application that counts until its input is closed, and then prints how often it did. It
# raises an exception if a call fails, or if a read misses one of its earlier writes.
APPLICATION = """
import select, sys
from counter_client import Counters

name, servers = sys.argv[1:]
count = 0
with Counters(servers, deadline=60) as counters, counters.buffer() as buffer:
    while not select.select([sys.stdin], [], [], 0.01)[0]:
        counters.increment(f"{name}/session")
        counters.increment_many({f"{name}/keyed@1d": 1}, key=f"{name}-{count}")
        buffer.add(f"{name}/buffered")
        count += 1
        assert counters.count(f"{name}/session") >= count
print(count)
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    """A directory with the source code of 3.0.0."""
    folder = tmp_path_factory.mktemp("3.0.0")
    try:
        run_program("git", "cat-file", "-e", RELEASE_3_0, cwd=CURRENT)
    except AssertionError:
        pytest.skip("requires the Git history; a shallow clone or an archive lacks 3.0.0")
    run_program("git", "archive", "--output", folder / "source.tar", RELEASE_3_0, cwd=CURRENT)
    run_program("tar", "-xf", "source.tar", cwd=folder)
    assert "3.0.0" in run_program(sys.executable, folder / PROGRAM.name, "--version")
    return folder


class Cluster:
    """Three nodes that keep their ports, and their data files if any, across restarts."""

    def __init__(self, start_process, source, folder, has_data_files):
        self._start_process = start_process
        secret = write_private(folder / "secret", "s" * 32)
        self._options = [["--secret-file", secret] for _ in range(3)]
        self._processes = []
        for number, options in enumerate(self._options):
            if has_data_files:
                options += ["--data", folder / f"{number}.db"]
            self._processes.append(self._start(number, source))
        self.wait_until_ready()

    @property
    def nodes(self):
        return [process.client for process in self._processes]

    def _start(self, number, source, *options):
        seeds = [f"--peers={node.address}" for node in self.nodes]
        program = (sys.executable, source / PROGRAM.name)
        return self._start_process(*self._options[number], *seeds, *options, program=program)

    def restart(self, number, source):
        """Stop a node gracefully, and start it again with the code in `source`."""
        process = self._processes[number]
        process.process.terminate()
        assert process.wait() == 0
        _, port = process.client.address.split(":")
        self._processes[number] = self._start(number, source, "--port", port)
        self.wait_until_ready()

    def wait_until_ready(self):
        wait_until(lambda: all(node.get("/readyz").ok for node in self.nodes))
        wait_until(lambda: all(len(node.list_active_peers()) == 2 for node in self.nodes))


@contextlib.contextmanager
def run_application(name, source, nodes):
    """Run APPLICATION with the client in `source`."""
    command = [sys.executable, "-c", APPLICATION, name, ",".join(node.url for node in nodes)]
    with subprocess.Popen(
        command, cwd=source / "client", stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for_more_traffic(node, name, application):
    """Wait until a node has seen an application count ten more times."""
    goal = node.count(f"{name}/session") + 10
    wait_until(lambda: application.poll() is not None or node.count(f"{name}/session") >= goal)
    assert application.poll() is None, f"the {name} client has failed"


def read_totals(node):
    """Return every counter's value, with its last two windows added up if it has windows."""
    plain = node.get("/counts?window=none&fresh=true&timeout=60").json()["counts"]
    return plain | node.get("/counts?window=1d&last=2").json()["counts"]


@pytest.mark.parametrize("has_data_files", [True, False], ids=["data files", "in memory"])
def test_upgrade_and_downgrade_need_no_stop(release, start_process, tmp_path, has_data_files):
    cluster = Cluster(start_process, release, tmp_path, has_data_files)
    assert cluster.nodes[0].post("/increment/orders?amount=5", headers=KEY, params=EVERYWHERE).ok

    with (
        run_application("old", release, cluster.nodes) as old,
        run_application("new", CURRENT, cluster.nodes) as new,
    ):
        applications = {"old": old, "new": new}
        for source in (CURRENT, release):
            for number in range(3):
                cluster.restart(number, source)
                restarted, other = cluster.nodes[number], cluster.nodes[number - 1]
                for name, application in applications.items():
                    wait_for_more_traffic(restarted, name, application)

                # The restarted node knows the first key, and its peers apply its resets.
                assert restarted.post("/increment/orders?amount=5", headers=KEY).ok
                assert other.post("/increments", json={"a": 1, "b": 1}, params=EVERYWHERE).ok
                assert restarted.post("/reset/a?to=100", params=EVERYWHERE).ok
                assert restarted.delete("/count/b", params=EVERYWHERE).ok
                assert [other.count(name) for name in ("orders", "a", "b")] == [5, 100, 0]

        expected = {"orders": 5, "a": 100}
        for name, application in applications.items():
            count = int(application.communicate(timeout=DEADLINE_S)[0])
            expected |= {f"{name}/{kind}": count for kind in ("session", "keyed@1d", "buffered")}

    for node in cluster.nodes:
        wait_until(lambda node=node: read_totals(node) == expected)
