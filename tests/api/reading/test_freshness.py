"""Reads that wait for other nodes (?after and ?fresh), and reads at a joining node."""

import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

from counter.crdt.table import WriteId
from tests.helpers import UNREACHABLE, get_problem, run_node, wait_until

MISSING_ID = "11111111-0000-8000-8000-000000000001"  # an increment that never arrives


def test_read_can_wait_for_increments_of_several_nodes(cluster):
    ids = []
    for number in range(1, 11):
        ids.append(cluster[number % 3].post("/increment").json()["id"])
        latest_of_each_node = ",".join(ids[-3:])
        assert cluster[0].get(f"/count?after={latest_of_each_node}").json()["count"] == number

    response = cluster[0].get(f"/count?after={ids[0]},{MISSING_ID}&timeout=0.01")
    assert get_problem(response) == (504, "not-arrived")


def test_fresh_read_also_waits_for_the_increments_in_after(node):
    applied = node.post("/increment").json()["id"]
    assert node.get(f"/count?fresh=active&after={applied}").json()["nodes"] == 1
    response = node.get(f"/count?fresh=active&after={MISSING_ID}&timeout=0.01")
    assert get_problem(response) == (504, "not-arrived")


def test_after_may_be_repeated_and_in_upper_case(node):
    applied = node.post("/increment").json()["id"]
    assert node.get(f"/count?after={applied}&after={applied.upper()}&").ok
    for ids in ([applied, MISSING_ID], [MISSING_ID, applied]):
        assert node.get("/count", params={"after": ids, "timeout": 0}).status_code == 504


def test_waiting_read_returns_at_shutdown(monkeypatch):
    with ThreadPoolExecutor() as pool:
        with run_node() as node:
            parse_id = Mock(wraps=WriteId.parse)  # shows that the request has reached its handler
            monkeypatch.setattr(WriteId, "parse", parse_id)
            reading = pool.submit(node.get, f"/count?after={MISSING_ID}&timeout=60")
            wait_until(lambda: parse_id.called)
        assert get_problem(reading.result()) == (503, "stopping")


def test_fresh_read_includes_every_node(cluster):
    for number in range(1, 11):
        cluster[number % 3].post("/increment")
        body = cluster[0].get("/count?fresh=true").json()
        assert body == {"name": "default", "count": number, "nodes": 3}


def test_fresh_read_names_the_peers_that_did_not_respond(cluster, monkeypatch):
    node, peer, _ = cluster
    thaw = threading.Event()
    real_delta = peer.app.store.delta

    def frozen_delta(*args):
        thaw.wait()
        return real_delta(*args)

    monkeypatch.setattr(peer.app.store, "delta", frozen_delta)
    peer.post("/increment")

    response = node.get("/count?fresh=true&timeout=0.2")
    thaw.set()

    assert get_problem(response) == (504, "peers-late")
    assert peer.address in response.json()["detail"]


def test_fresh_read_fails_if_no_seed_has_responded(start_node):
    node = start_node(peers=(UNREACHABLE,), join_timeout=0.1)
    wait_until(lambda: node.get("/readyz").ok)
    assert get_problem(node.get("/count?fresh=true")) == (504, "peers-dead")
    assert node.get("/count?fresh=active").json()["nodes"] == 1


def test_every_read_says_that_the_node_is_joining(start_node):
    node = start_node(peers=(UNREACHABLE,))
    for path in ("/count", "/counts", "/sum", "/counts?by=1", "/peers?count=a"):
        assert node.get(path).json()["joining"], path


def test_a_listing_is_marked_as_joining_if_the_node_catches_up_during_it(start_node, monkeypatch):
    def catch_up_and_view():
        node.app.joiner.become_ready()
        return view()

    node = start_node(peers=(UNREACHABLE,))
    view = node.app.store.snapshots.view
    monkeypatch.setattr(node.app.store.snapshots, "view", catch_up_and_view)
    assert node.get("/counts").json()["joining"]
