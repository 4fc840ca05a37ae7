"""One caller's long-running requests leave connections for everyone else."""

import contextlib
import threading
from unittest.mock import Mock

import pytest

from counter.api.reports import report
from counter.cluster.mutex import Mutex
from tests.api.callers import bearer
from tests.helpers import DEADLINE_S, Client, apply, connect, get_problem, wait_until

CONNECTIONS = 20
UNKNOWN_ID = "01234567-89ab-8def-8000-000000000001"


@pytest.fixture
def node(start_with_tokens, monkeypatch):
    monkeypatch.setattr("counter_server.REQUESTS_TIMEOUT_S", 0)
    return start_with_tokens("write owner\nwrite acme acme/", max_connections=CONNECTIONS)


@pytest.mark.parametrize("token, share", [("acme", 9), ("owner", 18)])
@pytest.mark.parametrize(
    "line",
    [
        "GET /watch/acme/calls",
        f"GET /count/acme/calls?after={UNKNOWN_ID}",
        f"GET /sum?after={UNKNOWN_ID}",
        "POST /increment/acme/calls?acks=2",
        "POST /increment/acme/calls?strict=true",
    ],
)
def test_a_flood_takes_only_the_callers_share(node, line, token, share, monkeypatch):
    """Of 20 connections, long requests may take 18, and those of a single tenant half of that."""
    monkeypatch.setattr(Mutex, "is_held", False)  # Strict writes never get their turn.

    def count_refusals():
        responses = node.app.monitor.count_responses()
        return sum(total for (_route, status), total in responses.items() if status == 503)

    head = f"{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n"
    with contextlib.ExitStack() as connections:
        for _ in range(CONNECTIONS):
            connections.enter_context(connect(node)).sendall(head.encode())
        wait_until(lambda: count_refusals() == CONNECTIONS - share)

        assert node.post("/increment", headers=bearer("owner")).ok
        if token != "owner":
            assert node.get("/count?fresh=true", headers=bearer("owner")).ok


def test_large_reports_take_only_the_callers_share(node, monkeypatch):
    may_go_on = threading.Event()
    pause = Mock(side_effect=lambda _seconds: may_go_on.wait(DEADLINE_S))
    monkeypatch.setattr(report, "time", Mock(sleep=pause))
    monkeypatch.setattr(report, "NAMES_PER_CHUNK", 1)
    apply(node.app.store, {"acme/a": 1, "acme/b": 1, "acme/c": 1})

    head = b"GET /sum HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer acme\r\n\r\n"
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(connect(node)) for _ in range(9)]
        for connection in connections:
            connection.sendall(head)
        wait_until(lambda: len(pause.call_args_list) == 9)

        assert get_problem(node.get("/sum", headers=bearer("acme"))) == (503, "connections-full")
        assert node.get("/sum?prefix=acme/a", headers=bearer("acme")).ok, "it has only one chunk"

        may_go_on.set()  # The nine reports keep their places for their third chunks.
        assert [connection.recv(12) for connection in connections] == [b"HTTP/1.1 200"] * 9


def test_a_finished_request_frees_its_place_although_its_connection_stays_open(node):
    with contextlib.ExitStack() as clients:
        for _ in range(CONNECTIONS):
            client = clients.enter_context(Client(node.address))
            assert client.get("/count/acme/calls?fresh=true", headers=bearer("acme")).ok
