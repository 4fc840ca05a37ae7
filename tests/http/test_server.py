"""The server keeps serving, whatever individual clients do."""

import contextlib
import socket
import threading
import time
from unittest.mock import Mock

import pytest

from counter.http import connections
from counter.http.connections import ConnectionPhase
from counter.http.messages import HttpError, Response
from counter_server import CounterServer
from tests.helpers import DEADLINE_S, wait_until


def endless_stream(chunk):
    while True:
        yield chunk
        time.sleep(0.01)


def echo(head, connection):
    """Respond with the path and the body, except on a few special paths."""
    try:
        match head.path:
            case "/stream":
                connection.reserve_stream()
                return Response(200, (chunk for chunk in [b"", b"first ", b"second"]))
            case "/forever":
                connection.reserve_stream()
                return Response(200, endless_stream(b""))
            case "/busy":
                connection.reserve_stream()
                return Response(200, endless_stream(b"event"))
            case "/large":
                return Response(200, bytes(2**25))  # larger than the socket buffers
        return Response(200, head.path.encode() + connection.read_body(100))
    except HttpError as error:
        return error.to_response()


@pytest.fixture
def server():
    server = CounterServer("127.0.0.1", 0, max_connections=10, tls=None)
    server.application = echo
    server.start()
    yield server
    assert server.stop(DEADLINE_S)


@pytest.fixture
def send(server):
    """Return a function that sends bytes on a new connection and returns the socket."""
    with contextlib.ExitStack() as stack:

        def send(data):
            client = socket.create_connection((server.host, server.port), DEADLINE_S)
            stack.enter_context(client).sendall(data)
            return client

        yield send


def make_request(path, method="GET", headers=""):
    return f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n".encode()


def read_all(client):
    return b"".join(iter(lambda: client.recv(9999), b""))


def read_status(client):
    return int(client.recv(9999).split()[1])


def accepts_persistent_connection(send):
    """Return whether the server has room to keep a new connection open after a request."""
    return b"Connection: close" not in send(make_request("/")).recv(999)


PARTIAL_REQUESTS = [
    b"G",
    b"GET / HTTP/1.1\r\nHo",
    make_request("/", "POST", "Content-Length: 5\r\n"),
]


def test_connection_closes_when_a_stream_ends(send):
    assert read_all(send(make_request("/stream"))).endswith(b"\r\n\r\nfirst second")


def test_expect_100_continue(send):
    headers = "Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n"
    client = send(make_request("/echo", "POST", headers))
    assert client.recv(999) == b"HTTP/1.1 100 Continue\r\n\r\n"
    client.sendall(b"5\r\nhello\r\n0\r\n\r\n")
    assert client.recv(999).endswith(b"\r\n\r\n/echohello")


@pytest.mark.parametrize("path", ["/stream", "/other"])
def test_head_response_has_no_body(send, path):
    response = read_all(send(make_request(path, "HEAD", "Connection: close\r\n")))
    assert response.startswith(b"HTTP/1.1 200 OK\r\n")
    assert response.endswith(b"\r\n\r\n")


def test_blank_lines_between_pipelined_requests_are_ignored(send):
    first = b"\r\nGET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"
    responses = read_all(send(first + b"\r\nGET /b HTTP/1.0\r\n\r\n"))
    assert b"Connection: keep-alive" in responses
    assert responses.endswith(b"/b")


@pytest.mark.parametrize(
    "data",
    [make_request("/", "BREW"), b"a" * 70_000, b"\x16"],
    ids=["unknown-method", "oversized-line", "tls-handshake"],
)
def test_protocol_errors_are_problem_documents(send, data):
    assert b"application/problem+json" in read_all(send(data))


def test_longest_idle_connection_is_evicted(send):
    clients = []
    for _ in range(20):
        clients.append(send(make_request("/") + b"\r\n"))
        assert read_status(clients[-1]) == 200
    assert clients[0].recv(999) == b""
    clients[-1].sendall(make_request("/"))
    assert read_status(clients[-1]) == 200


@pytest.mark.parametrize("data", [b"", *PARTIAL_REQUESTS])
def test_slow_clients_cannot_lock_others_out(server, send, data):
    for _ in range(100):
        send(data)
    wait_until(lambda: accepts_persistent_connection(send))
    assert read_status(send(make_request("/"))) == 200


def test_streams_leave_room_for_other_requests(send):
    statuses = [read_status(send(make_request("/forever"))) for _ in range(10)]
    assert statuses == [200] * 9 + [503]
    wait_until(lambda: accepts_persistent_connection(send))


@pytest.mark.parametrize("data", PARTIAL_REQUESTS)
def test_incomplete_request_times_out(send, monkeypatch, data):
    client = send(data)
    monkeypatch.setitem(connections.TIMEOUTS_S, ConnectionPhase.READING, 0)
    assert read_status(client) == 408


def test_client_that_never_reads_is_disconnected(server, send, monkeypatch):
    assert read_status(send(make_request("/large"))) == 200
    monkeypatch.setitem(connections.TIMEOUTS_S, ConnectionPhase.WRITING, 0)
    monkeypatch.setattr(connections, "STALL_S", 0)
    wait_until(lambda: not server.connections)


@pytest.mark.parametrize("error", [RuntimeError, MemoryError])
def test_server_recovers_from_a_thread_shortage(send, monkeypatch, error):
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", Mock(side_effect=error))
        assert send(b"").recv(999) == b""
    assert read_status(send(make_request("/"))) == 200


def test_open_connections_give_way_while_new_ones_are_queuing(server, send, monkeypatch):
    monkeypatch.setattr("counter.http.fairness.SLOW_ACCEPT_S", -1)
    is_keeping_up = Mock(wraps=server.accept_priority._is_keeping_up)
    server.accept_priority._is_keeping_up = is_keeping_up
    with server.connections._lock:  # holds up the accept thread
        clients = [send(make_request("/")) for _ in range(3)]
    assert [read_status(client) for client in clients] == [200] * 3
    is_keeping_up.clear.assert_called()
    wait_until(is_keeping_up.is_set)

    is_keeping_up.is_set = lambda: False
    assert read_status(send(make_request("/"))) == 200
    wait_until(lambda: is_keeping_up.wait.called)


def test_stop_closes_a_stream_that_is_never_idle(server, send):
    assert read_status(send(make_request("/busy"))) == 200
    assert server.stop(DEADLINE_S)


def test_stop_closes_idle_connections_and_rejects_partial_requests(server, send):
    idle = send(make_request("/"))
    assert read_status(idle) == 200
    slow = send(b"GET / HTTP/1.1\r\n")
    assert server.stop(DEADLINE_S)
    assert idle.recv(999) == b""
    assert read_status(slow) == 503


def test_stop_serves_connections_in_the_listen_backlog(server, send):
    assert read_status(send(make_request("/"))) == 200
    server.shutdown()
    clients = [send(make_request("/")) for _ in range(5)]
    assert server.stop(DEADLINE_S)
    assert [read_status(client) for client in clients] == [200] * 5


@pytest.mark.parametrize("has_ipv6", sorted({False, socket.has_dualstack_ipv6()}))
def test_ipv6_wildcard_also_accepts_ipv4(monkeypatch, has_ipv6):
    monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: has_ipv6)
    with CounterServer("::", 0, max_connections=10, tls=None) as server:
        assert server.host == ("::" if has_ipv6 else "0.0.0.0")
        socket.create_connection(("127.0.0.1", server.port), DEADLINE_S).close()
