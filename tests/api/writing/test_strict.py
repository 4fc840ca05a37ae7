"""?strict=true on real nodes. tests/scenarios/test_strict_writes.py covers the failures."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.helpers import DEADLINE_S, UNREACHABLE, Client, get_problem, wait_until


@pytest.fixture
def first_node(start_node, tmp_path):
    """Give the cluster's node without seeds a data file, or all nodes would refuse the limits."""
    return start_node(data=str(tmp_path / "first.db"))


@pytest.mark.quick
def test_racing_callers_at_all_nodes_get_exactly_the_limit(cluster):
    def order(number):
        with Client(cluster[number % 3].address) as node:
            return node.post("/increment/seats?max=50&strict=true").status_code

    with ThreadPoolExecutor(12) as pool:
        statuses = list(pool.map(order, range(120)))

    assert statuses.count(200) == 50
    assert statuses.count(409) == 70
    for node in cluster:
        assert node.get("/count/seats?fresh=true").json()["count"] == 50


def test_every_kind_of_write_sees_the_one_before_it_at_another_node(cluster):
    first, second, third = cluster
    spend_30 = {"credit": {"amount": -30, "min": 0}}

    assert first.post("/increment/credit?amount=50&strict=true").json()["count"] == 50
    assert second.post("/increments?strict=true", json=spend_30).json()["counts"] == {"credit": 20}
    assert third.post("/increments?strict=true", json=spend_30).status_code == 409
    assert first.post("/reset/credit?to=30&strict=true").json()["count"] == 30
    assert second.post("/increment/credit?amount=0&min=30&strict=true").json()["count"] == 30
    assert third.delete("/count/credit?strict=true").json()["count"] == 0
    assert first.post("/increments?strict=true", json=spend_30).status_code == 409


@pytest.mark.parametrize("query, min_acks", [("", 2), ("&acks=1", 2), ("&acks=3", 3)])
def test_a_strict_write_waits_for_at_least_two_nodes(cluster, query, min_acks):
    assert cluster[0].post(f"/increment?strict=true{query}").json()["acks"] >= min_acks


def test_a_standalone_node_waits_for_its_data_file(start_node, tmp_path):
    node = start_node(data=str(tmp_path / "data"))
    assert node.post("/increment?strict=true").json()["durable"] is True


def test_a_standalone_node_without_a_data_file_waits_for_nothing(node):
    response = node.post("/increment?strict=true&timeout=30")
    assert response.status_code == 200
    assert list(response.json()) == ["id", "name", "count"]


ORDER = b"POST /increment?strict=true HTTP/1.1\r\nHost: localhost\r\n\r\n"


def test_a_write_whose_caller_has_disconnected_does_not_count(node_and_caller, stall):
    node, caller = node_and_caller
    caller.sendall(ORDER)
    assert stall.has_begun.wait(DEADLINE_S)
    caller.close()
    stall.may_end.set()
    wait_until(
        lambda: any("/increment" in route for route, _ in node.app.monitor.count_responses())
    )
    assert node.count() == 0


def test_a_timeout_of_0_lets_the_holder_write_without_waiting(node):
    node.post("/increment?strict=true")
    assert node.post("/increment?strict=true&timeout=0").json()["count"] == 2


def test_a_caller_that_sends_its_next_request_early_has_not_disconnected(node_and_caller, stall):
    node, caller = node_and_caller
    caller.sendall(ORDER)
    assert stall.has_begun.wait(DEADLINE_S)
    caller.sendall(ORDER)
    stall.may_end.set()
    wait_until(lambda: node.count() == 2)


def test_a_joining_node_refuses_strict_writes(start_node):
    node = start_node(peers=[UNREACHABLE])
    assert get_problem(node.post("/increment?strict=true&timeout=0")) == (503, "not-ready")


def test_visitors_cannot_send_strict_writes(start_with_tokens):
    node = start_with_tokens("count - views/@1d")
    assert node.post("/increment/views/home@1d").ok
    assert get_problem(node.post("/increment/views/home@1d?strict=true")) == (401, "token-missing")


def test_strict_must_be_true_or_false(node):
    assert node.post("/increment?strict=1").json()["detail"] == "strict must be false or true"
    assert node.count() == 0


def test_the_metrics_show_which_node_holds_the_mutex(cluster):
    first, second, third = cluster
    second.post("/increment?strict=true")
    assert "counter_mutex_held 1" in second.get("/metrics").text.splitlines()
    for other in (first, third):
        assert "counter_mutex_held 1" not in other.get("/metrics").text.splitlines()
