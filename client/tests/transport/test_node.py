"""The connections to one node, and the node's health."""

import gc
import socket
import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest
from counter_client import (
    MayHaveCounted,
    Refused,
    Unreachable,
)
from counter_client.testing import run_node
from counter_client.transport.messages import Request
from counter_client.transport.node import Node, choose_connect_timeout
from counter_client.transport.settings import Settings
from scripted_node import (
    COUNTED,
    DEAD_NODE,
    HANG,
    response,
)

from tests.certificates import make_authority, make_certificate
from tests.helpers import wait_until


def test_chunked_response_is_decoded(scripted_node, connect):
    """A proxy may re-frame responses."""
    body = COUNTED.partition(b"\r\n\r\n")[2]
    head = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked"
    chunks = b"5;a=b\r\n%s\r\n%x\r\n%s\r\n0\r\nTrailer: x\r\n\r\n" % (
        body[:5],
        len(body) - 5,
        body[5:],
    )
    counters = connect(scripted_node(head + b"\r\n\r\n" + chunks))
    assert [counters.increment("x"), counters.increment("x")] == [7, 7]


def test_node_is_not_blamed_for_a_wait_that_the_deadline_cut_short(scripted_node):
    url = str(scripted_node(HANG))
    node = Node(url, Settings(url, token=None, ca_file=None, cert=None))
    with pytest.raises(MayHaveCounted):
        node.send(Request("GET", "/count/x", {"timeout": 10}), timeout=0.1)
    assert not node.has_failed_recently()


@pytest.mark.skipif(sys.platform != "linux", reason="needs a full listen queue to drop packets")
def test_second_address_is_used_if_the_first_drops_packets(scripted_node, connect, monkeypatch):
    node = scripted_node(COUNTED)
    full = socket.create_server(("127.0.0.1", 0), backlog=0)
    with full, socket.create_connection(full.getsockname()):
        addresses = [full.getsockname(), ("127.0.0.1", urlsplit(str(node)).port)]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", each) for each in addresses]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
        assert connect("dual-stack", timeout=4, deadline=4).increment("x") == 7


@pytest.mark.parametrize("timeout, expected", [(0.2, 0.2), (1.5, 1.25), (2, 1.25), (10, 5)])
def test_connecting_may_outlast_one_lost_packet(timeout, expected):
    assert choose_connect_timeout(timeout) == expected


def test_closed_connection_is_replaced_silently(scripted_node, connect, caplog):
    node = scripted_node(COUNTED)
    counters = connect(node)
    counters.increment()
    node.disconnect()
    assert counters.increment() == 7
    assert caplog.records == []


def test_timeout_discards_all_idle_connections(scripted_node, connect):
    release = threading.Event()
    node = scripted_node(release, COUNTED, HANG, COUNTED)
    counters = connect(node)
    with ThreadPoolExecutor() as pool:  # overlapping requests open two connections
        pool.submit(counters.count)
        wait_until(lambda: node.requests)
        counters.count()
        release.set()
    with pytest.raises(Unreachable):
        counters.count(deadline=0.5)
    counters.count()
    assert node.connections_accepted == 3


def test_connection_is_reused_until_the_server_announces_its_end(scripted_node, connect):
    closing = response(200, {"name": "x", "count": 8}, Connection="close")
    node = scripted_node(COUNTED, closing, COUNTED)
    counters = connect(node)
    assert [counters.count() for _ in range(4)] == [7, 8, 7, 7]
    assert node.connections_accepted == 2


def test_stream_is_read_from_a_proxy_that_keeps_the_connection_alive(scripted_node, connect):
    head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked"
    event = b'data: {"count": 8}\n\n'
    node = scripted_node(COUNTED, b"%s\r\n\r\n%x\r\n%s\r\n" % (head, len(event), event), COUNTED)
    counters = connect(node)
    values = counters.watch()
    assert [next(values), next(values)] == [7, 8]
    assert counters.count() == 7
    assert node.connections_accepted == 2
    values.close()


@pytest.mark.parametrize("url", ["http://a..b", "http://127.0.0.1:99999"])
def test_impossible_address_is_unreachable(url):
    node = Node(url, Settings(url, token=None, ca_file=None, cert=None))
    with pytest.raises(Unreachable):
        node.send(Request("POST", "/increment"), timeout=20)


def test_failed_tls_handshake_has_not_counted(shared_node):
    url = str(shared_node).replace("http:", "https:")
    node = Node(url, Settings(url, token=None, ca_file=None, cert=None))
    with pytest.raises(Unreachable):
        node.send(Request("POST", "/increment"), timeout=20)


def test_tls_handshake_that_hangs_has_not_counted(connect, one_round):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        counters = connect(f"https://127.0.0.1:{listener.getsockname()[1]}", timeout=0.2)
        with pytest.raises(Unreachable, match="timed out"):
            counters.increment()


@pytest.fixture
def connect_over_tls(tmp_path, connect, one_round):
    """A factory for a client whose server calls `respond(connection)` once, and hangs up."""
    make_authority(tmp_path)
    make_certificate(tmp_path, "node")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "node.crt", tmp_path / "node.key")

    def serve(respond):
        plain_connection, _ = listener.accept()
        plain_connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        with context.wrap_socket(plain_connection, server_side=True) as connection:
            connection.recv(4096)
            respond(connection)

    def connect_over_tls(respond):
        threads.submit(serve, respond)
        url = f"https://127.0.0.1:{listener.getsockname()[1]}"
        return connect(url, ca_file=str(tmp_path / "ca.crt"))

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        listener.settimeout(60)
        yield connect_over_tls


def test_tls_error_after_the_handshake_may_have_counted(connect_over_tls):
    def respond_without_encryption(connection):
        socket.socket.sendall(connection, COUNTED)

    with pytest.raises(MayHaveCounted, match="SSL"):
        connect_over_tls(respond_without_encryption).increment()


def test_refusal_is_read_although_a_tls_server_hangs_up_during_the_body(connect_over_tls):
    counters = connect_over_tls(lambda connection: connection.sendall(response(413)))
    with pytest.raises(Refused):
        counters.add_member("users@1d:unique", "x" * 20_000_000)


def test_close_disconnects_while_the_caller_holds_an_error(scripted_node, connect):
    node = scripted_node(response(400))
    counters = connect(node)
    with pytest.raises(Refused) as _caught:
        counters.increment()
    counters.close()
    wait_until(lambda: node.connections_open == 0)


def test_closing_a_watch_disconnects(scripted_node, connect, request):
    """After a failover, tracebacks refer to the stream until the next garbage collection."""
    gc.disable()
    request.addfinalizer(gc.enable)
    head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"
    node = scripted_node(COUNTED, head + b'data: {"count": 8}\n\n')
    values = connect(DEAD_NODE, node).watch()
    assert [next(values), next(values)] == [7, 8]
    values.close()
    wait_until(lambda: node.connections_open == 0)


def test_full_key_table_is_a_passing_condition(connect, caplog):
    with run_node("--max-idempotency-keys", "1") as url:
        counters = connect(url)
        counters.increment()
        with pytest.raises(Unreachable) as caught:
            counters.increment(deadline=5)
    assert caught.value.type == "/problems/keys-full"
    assert caught.value.retry_after > 0
    assert "node failed" not in caplog.text
