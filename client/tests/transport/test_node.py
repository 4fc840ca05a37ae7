"""The connections to one node, and the node's health."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from counter_client import (
    MayHaveCounted,
    Unreachable,
)
from counter_client.testing import run_node
from counter_client.transport.messages import Request
from counter_client.transport.node import Node
from counter_client.transport.settings import Settings
from scripted_node import (
    COUNTED,
    HANG,
    response,
)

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
    assert not node.is_avoided()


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
    node = scripted_node(COUNTED, response(200, {"count": 8}, Connection="close"), COUNTED)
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


def test_full_key_table_is_a_passing_condition(connect, caplog):
    with run_node("--max-idempotency-keys", "1") as url:
        counters = connect(url)
        counters.increment()
        with pytest.raises(Unreachable) as caught:
            counters.increment(deadline=5)
    assert caught.value.type == "/problems/keys-full"
    assert caught.value.retry_after > 0
    assert "node failed" not in caplog.text
