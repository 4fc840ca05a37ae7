"""Queued writes and their connections. scenarios/test_admission.py has the rules of the queue."""

import json
import socket

from tests.api.callers import bearer
from tests.helpers import connect, get_problem, occupy_slots, wait_until

BATCH = {f"acme/{number}": 1 for number in range(200)}


def send_batch(node, token=""):
    """Send a large batch without a timeout, and return its connection."""
    body = json.dumps(BATCH)
    head = f"POST /increments HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n"
    if token:
        head += f"Authorization: Bearer {token}\r\n"
    connection = connect(node)
    connection.sendall(f"{head}\r\n{body}".encode())
    return connection


def test_a_shed_write_is_in_the_metrics_and_the_node_stays_ready(node):
    with occupy_slots(node), send_batch(node):
        wait_until(lambda: "counter_writes_queued 1\n" in node.get("/metrics").text)
        response = node.post("/increments?acks=1&timeout=0.1", json=BATCH)
        assert get_problem(response) == (503, "overloaded")
        assert response.headers["Overloaded"] == "true"
        assert "counter_writes_shed_total 1\n" in node.get("/metrics").text
        assert node.get("/readyz").ok


def test_a_write_is_dropped_if_its_caller_has_gone_after_a_long_wait(node):
    with occupy_slots(node):
        send_batch(node).close()
        wait_until(lambda: node.app.admission.shed_count == 1)
    assert node.count("acme/0") == 0


def test_a_caller_that_closes_its_side_is_served_after_a_short_wait(node, monkeypatch):
    monkeypatch.setattr("counter.node.admission.LONG_WAIT_S", 1000)
    with occupy_slots(node):
        connection = send_batch(node)
        connection.shutdown(socket.SHUT_WR)
        wait_until(node.app.admission.count_waiting)
    with connection:
        assert connection.recv(12) == b"HTTP/1.1 200"


def test_queued_writes_take_only_their_callers_share(start_with_tokens):
    node = start_with_tokens("write owner\nwrite acme acme/", max_connections=20)
    with occupy_slots(node):
        connections = [send_batch(node, "acme") for _ in range(9)]
        wait_until(lambda: node.app.admission.count_waiting() == 9)
        response = node.post("/increments", json=BATCH, headers=bearer("acme"))
        assert get_problem(response) == (503, "connections-full")
        assert node.post("/increment", headers=bearer("owner")).ok
    for connection in connections:
        with connection:
            assert connection.recv(12) == b"HTTP/1.1 200"
