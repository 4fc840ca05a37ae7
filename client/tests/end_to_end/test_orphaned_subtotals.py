"""The remedy in docs/runbook.md for the rows that crashes leave behind."""

import re

import pytest

from tests.helpers import Process, wait_until

# The windows are a year long, so that the current one hardly ever ends during a test.
WINDOWS = {"none": "", "12mo": "@12mo"}
COUNTERS = {f"c/{number}{suffix}": 1 for number in range(50) for suffix in WINDOWS.values()}
CRASHES = 5
ROWS = len(COUNTERS) * (3 + CRASHES)  # Each counter gets a row for each run of each node.


def count_windows(node):
    return int(re.search(r"^counter_windows (\d+)", node.client.get("/metrics").text, re.M)[1])


@pytest.fixture
def crashed_cluster():
    """Three full nodes, one of which has crashed several times."""

    def start(*arguments):
        nodes.append(Process(f"--max-windows={ROWS}", *arguments))
        client = nodes[-1].client
        wait_until(lambda: client.get("/readyz").ok)
        acks = len(nodes)
        assert client.post(f"/increments?acks={acks}&timeout=60", json=COUNTERS).ok

    nodes = []
    try:
        start()
        seed = f"--peers={nodes[0].client.address}"
        start(seed)
        start(seed)
        port = nodes[-1].client.address.rpartition(":")[2]
        for _ in range(CRASHES):
            nodes.pop().kill()
            start(seed, f"--port={port}")
        yield nodes
    finally:
        for node in nodes:
            node.kill()


def test_a_full_node_names_the_remedy_which_reclaims_the_rows(crashed_cluster, run, tmp_path):
    servers = "--servers=" + ",".join(node.client.url for node in crashed_cluster)
    first = crashed_cluster[0].client
    wait_until(
        lambda: all(len(node.client.get("/peers").json()["peers"]) == 2 for node in crashed_cluster)
    )
    wait_until(lambda: "counter import --set" in run("status", servers).stdout)
    wait_until(lambda: "counter import --set" in first.post("/increment/new").json()["detail"])

    for window in WINDOWS:
        export = tmp_path / "export.csv"
        export.write_text(run("export", "--window", window, "--fresh", servers).stdout)
        # After a failover, two nodes would each set the counts, and so leave twice as many rows.
        assert run("import", "--set", export, f"--servers={first.url}").status == 0

    for node in crashed_cluster:
        wait_until(lambda node=node: count_windows(node) == len(COUNTERS))
        wait_until(lambda node=node: "\ncounter_garbage_rows 0" in node.client.get("/metrics").text)
        assert node.client.get("/counts").json()["counts"] == dict.fromkeys(COUNTERS, 3 + CRASHES)
    assert first.post("/increment/new").ok
    assert "counter import --set" not in run("status", servers).stdout
