"""The server answers all its clients, and none of them can hold up the others."""

import socket
import threading
from unittest.mock import Mock

import pytest

from counter.http.http1 import format_response
from counter.http.server import Server
from tests.helpers import DEADLINE_S, wait_until


def echo(request, read_body):
    """A handler that answers with the path and the body."""
    if request.path == "/stream":
        return iter([b"HTTP/1.1 200 OK\r\n\r\n", b"", b"first ", b"second"])
    return format_response(200, request.path.encode() + read_body(100))


@pytest.fixture
def server():
    server = Server("127.0.0.1", 0, max_connections=100, tls=None)
    server.start(echo)
    yield server
    assert server.stop(DEADLINE_S)


def connect(server):
    return socket.create_connection((server.host, server.port), DEADLINE_S)


def count_idle(server):
    return sum(connection.reader.is_idle for connection in list(server.connections))


def make_request(path, method="GET", headers=""):
    return f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n".encode()


def test_a_stream_ends_with_its_connection(server):
    with connect(server) as client:
        client.sendall(make_request("/stream"))
        assert client.makefile("rb").read().endswith(b"\r\n\r\nfirst second")


def test_a_client_is_told_to_send_the_body_that_it_announces(server):
    headers = "Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n"
    with connect(server) as client:
        client.sendall(make_request("/echo", "POST", headers))
        assert client.recv(999) == b"HTTP/1.1 100 Continue\r\n\r\n"
        client.sendall(b"5\r\nhello\r\n0\r\n\r\n")
        assert client.recv(999).endswith(b"\r\n\r\n/echohello")


@pytest.mark.parametrize("path", ["/stream", "/other"])
def test_the_answer_to_head_has_no_body(server, path):
    with connect(server) as client:
        client.sendall(make_request(path, method="HEAD"))
        client.shutdown(socket.SHUT_WR)
        answer = client.makefile("rb").read()
    assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
    assert answer.endswith(b"\r\n\r\n")


def test_the_connection_that_was_idle_for_longest_makes_room(server):
    clients = []
    for _ in range(150):
        client = connect(server)
        client.sendall(make_request("/"))
        assert client.recv(999)
        clients.append(client)
    assert clients[0].recv(999) == b""
    clients[-1].sendall(make_request("/"))
    assert clients[-1].recv(999)
    for client in clients:
        client.close()


def test_requests_that_have_begun_take_no_room_from_each_other(monkeypatch):
    """A further client is refused at once, however slow the others are."""
    monkeypatch.setattr("counter.http.server.EXTRA_CONNECTIONS", 0)
    server = Server("127.0.0.1", 0, max_connections=2, tls=None)
    server.start(echo)
    with connect(server) as first, connect(server) as second:
        for client in (first, second):
            client.sendall(b"GET /slow HTTP/1.1\r\n")
        wait_until(lambda: len(server.connections) == 2 and count_idle(server) == 0)
        with connect(server) as third:
            assert b" 503 " in third.recv(999)
        first.sendall(b"Host: localhost\r\n\r\n")
        assert b"/slow" in first.recv(999)
    assert server.stop(DEADLINE_S)


def test_a_client_is_disconnected_if_no_thread_can_be_started(server, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(server, "process_request", Mock(side_effect=RuntimeError))
        with connect(server) as client:
            assert client.recv(999) == b""
    with connect(server) as client:
        client.sendall(make_request("/"))
        assert client.recv(999)


def test_stop_ends_idle_connections_and_answers_a_request_that_has_begun():
    server = Server("127.0.0.1", 0, max_connections=100, tls=None)
    server.start(echo)
    with connect(server) as idle, connect(server) as slow:
        idle.sendall(make_request("/"))
        assert idle.recv(999)
        slow.sendall(b"GET / HTTP/1.1\r\n")
        wait_until(lambda: count_idle(server) == 1 and len(server.connections) == 2)
        stopping = threading.Thread(target=server.stop, args=[DEADLINE_S])
        stopping.start()
        assert idle.recv(999) == b""
        assert b" 503 " in slow.recv(999)
    stopping.join(DEADLINE_S)
    assert not server.connections
