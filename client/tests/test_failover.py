"""Retries, deadlines, sessions and discovery."""

import pickle
import re
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from counter_client import (
    CounterError,
    MayHaveCounted,
    NotSafeYet,
    OutOfBounds,
    Refused,
    Unreachable,
)
from counter_client.testing import run_node
from counter_client.transport.node import Node, Request
from counter_client.transport.settings import ConnectionOptions
from scripted_node import (
    COUNTED,
    CUT,
    DEAD_NODE,
    HANG,
    INCREMENT_ID,
    OTHER_REPLICA_INCREMENT_ID,
    REPLICA,
    TRICKLE,
    response,
)

from tests.helpers import wait_until

README = Path(__file__).parents[1] / "README.md"


# Actions for `start_failing`, in addition to those of a scripted node.
NOT_LISTENING = "not listening"
TRUNCATED_HEAD = COUNTED[:60]
TRUNCATED_BODY = COUNTED[:-5]
NOT_HTTP = b"\x00\x01\r\n\r\n"


def non_json_response(status):
    return response(status, content_type="text/html")


# The README's failure table: {row: (actions, error, whether the next node is tried)}.
FAILURES = {
    "`202`": ([response(202, {"id": INCREMENT_ID, "count": 7, "acks": 1})], NotSafeYet, True),
    "`4xx`, `507`": (
        [response(status) for status in (400, 401, 403, 404, 409, 413, 421, 422, 429, 507)],
        Refused,
        False,
    ),
    "`504` because peers are dead": (
        [response(504, {"type": "/problems/peers-dead"})],
        Refused,
        False,
    ),
    "`408`, `503`": ([response(408), response(503)], Unreachable, True),
    "`503` with a `Retry-After` beyond the deadline": (
        [response(503, Retry_After=60)],
        Unreachable,
        True,
    ),
    "`503` because the key table is full": (
        [response(503, {"type": "/problems/keys-full"}, Retry_After=60)],
        Refused,
        True,
    ),
    "any other `5xx`": (
        [response(500), response(502), response(504), response(505)],
        MayHaveCounted,
        True,
    ),
    "a proxy's error page": (
        [non_json_response(status) for status in (502, 503, 200)],
        MayHaveCounted,
        True,
    ),
    "no connection": ([NOT_LISTENING], Unreachable, True),
    "no complete response within `timeout`": ([HANG, TRICKLE], MayHaveCounted, True),
    "connection reset": (
        [CUT, TRUNCATED_HEAD, TRUNCATED_BODY, NOT_HTTP],
        MayHaveCounted,
        True,
    ),
}
CASES = [
    pytest.param(action, error, is_retried, id=f"{row}-{number}")
    for row, (actions, error, is_retried) in FAILURES.items()
    for number, action in enumerate(actions)
]


@pytest.fixture
def start_failing(scripted_node):
    """A factory for nodes that always fail in the same way."""

    def start_failing(action):
        if action == NOT_LISTENING:
            return DEAD_NODE
        if action in (TRUNCATED_HEAD, TRUNCATED_BODY, NOT_HTTP):  # these end with a disconnect
            return scripted_node(action.replace(b"\r\n", b"\r\nConnection: close\r\n", 1))
        return scripted_node(action)

    return start_failing


def choose_timeout(action):
    """Return a short timeout if the action is meant to exceed it, and a generous one otherwise."""
    return 1.0 if action in (HANG, TRICKLE) else 20.0


@pytest.mark.parametrize("action, error, is_retried", CASES)
def test_error_says_whether_the_write_was_counted(
    start_failing, connect, one_round, action, error, is_retried
):
    counters = connect(start_failing(action), timeout=choose_timeout(action))
    with pytest.raises(error) as caught:
        counters.increment("x", key="order-1")
    assert type(caught.value) is error
    assert caught.value.key == "order-1"
    assert caught.value.tries


@pytest.mark.parametrize("action, error, is_retried", CASES)
def test_failover_resends_the_same_request_and_key(
    start_failing, scripted_node, connect, action, error, is_retried
):
    failing = start_failing(action)
    working = scripted_node(COUNTED)
    counters = connect(failing, working, timeout=choose_timeout(action))
    if not is_retried:
        with pytest.raises(error):
            counters.increment("x")
        assert working.requests == []
        return
    assert counters.increment("x") == 7
    if action != NOT_LISTENING:
        original = failing.requests[0]
        retry = working.requests[0]
        assert (retry.line, retry.body) == (original.line, original.body)
        assert retry.headers["Idempotency-Key"] == original.headers["Idempotency-Key"]


def test_readme_documents_every_failure():
    text = README.read_text()
    rows = dict(re.findall(r"^\| (.+?) \| .*?`(\w+)` \|$", text, re.MULTILINE))
    assert {row: rows.get(row) for row in FAILURES} == {
        row: error.__name__ for row, (_, error, _) in FAILURES.items()
    }


def test_failed_node_is_tried_last(scripted_node, connect):
    failing = scripted_node(response(500), COUNTED)
    working = scripted_node(COUNTED)
    counters = connect(failing, working)
    for _ in range(3):
        counters.increment("x")
    assert len(failing.requests) == 1
    assert len(working.requests) == 3


def test_retry_after_is_obeyed_within_the_deadline(scripted_node, connect):
    node = scripted_node(response(503, Retry_After=1), COUNTED)
    started_at = time.monotonic()
    assert connect(node).increment("x") == 7
    assert time.monotonic() - started_at >= 1
    assert len(node.requests) == 2


def test_keyless_write_is_not_retried_once_counted(scripted_node, connect):
    node = scripted_node(response(202, {"id": INCREMENT_ID, "count": 7, "acks": 1}), COUNTED)
    with pytest.raises(NotSafeYet):
        connect(node).increment("x", key="", acks=2)


def test_rejection_after_a_lost_response_is_ambiguous(scripted_node, connect):
    """The second node cannot know whether the first one applied the request."""
    lost = scripted_node(CUT)
    counters = connect(lost, scripted_node(response(507)))
    with pytest.raises(MayHaveCounted):
        counters.increment("x")


def test_error_details_survive_pickling(scripted_node, connect):
    problem = {"type": "/problems/key-reused", "detail": "another counter"}
    counters = connect(scripted_node(response(422, problem)))
    with pytest.raises(Refused, match="another counter") as caught:
        counters.increment("x")
    error = pickle.loads(pickle.dumps(caught.value))  # as task queues do
    assert error.status == 422
    assert error.type == "/problems/key-reused"
    assert error.detail == "another counter"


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


def test_connect_deadline_cuts_retries_short(connect):
    with pytest.raises(Unreachable) as caught:
        connect(DEAD_NODE, deadline=1e6, connect_deadline=0).increment()
    assert len(caught.value.tries) == 1


def test_deadline_covers_dns(connect, monkeypatch):
    released = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: released.wait())
    try:
        with pytest.raises(Unreachable, match="timed out resolving box1"):
            connect("http://box1", deadline=0.5).increment()
    finally:
        released.set()


def test_link_local_address_keeps_its_scope_id(connect, monkeypatch, one_round):
    resolve = socket.getaddrinfo
    hosts = {"box1": "fe80::1%1"}
    dial = Mock(side_effect=ConnectionRefusedError)
    monkeypatch.setattr(socket.socket, "connect", dial)
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda host, *args, **kwargs: resolve(hosts.get(host, host), *args, **kwargs),
    )
    with pytest.raises(Unreachable):
        connect("http://box1").count()
    [(_host, _port, _flow, scope_id)] = dial.call_args.args
    assert scope_id == 1


def test_deadline_covers_discovery(scripted_node, connect):
    node = scripted_node(HANG, COUNTED)
    assert connect(node, discover=True, timeout=1e6, deadline=3).increment() == 7


def test_node_is_not_blamed_for_a_wait_that_the_deadline_cut_short(scripted_node):
    options = ConnectionOptions(token="", ca_file=None, cert=None, connect_timeout=20)
    node = Node(str(scripted_node(HANG)), options)
    node.send(Request("GET", "/count/x", {"timeout": 10}), timeout=0.1)
    assert not node.failed_recently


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


def next_session_key_prefix(key):
    """Return how the key that follows a session's first one starts."""
    session, home, number, _ = key.split("/")
    assert (home, number) == (REPLICA, "1")
    return f"{session}/{home}/2/"


def test_session_is_reused_after_its_home_counts_a_request(scripted_node, connect):
    node = scripted_node(COUNTED)
    counters = connect(node)
    for _ in range(3):  # the first request has an ordinary key
        counters.increment()
    assert node.keys[2].startswith(next_session_key_prefix(node.keys[1]))


def test_session_is_reused_after_a_rejection(scripted_node, connect):
    node = scripted_node(COUNTED, response(409, {"type": "/problems/out-of-bounds"}), COUNTED)
    counters = connect(node)
    counters.increment()
    with pytest.raises(CounterError) as caught:
        counters.increment()
    assert caught.value.key != node.keys[1]  # the next request makes that key stale
    counters.increment()
    assert node.keys[2].startswith(next_session_key_prefix(node.keys[1]))


def test_session_ends_when_another_replica_counts_a_request(scripted_node, connect):
    node = scripted_node(COUNTED, response(200, {"id": OTHER_REPLICA_INCREMENT_ID}), COUNTED)
    counters = connect(node)
    for _ in range(3):
        counters.increment()
    assert not node.keys[2].startswith(next_session_key_prefix(node.keys[1]))


@pytest.mark.parametrize(
    "action",
    [response(202, {"id": INCREMENT_ID}), response(409, {"type": "/problems/session-stale"}), CUT],
    ids=["too few acks", "stale session", "no response"],
)
def test_session_ends_when_the_caller_may_retry(scripted_node, connect, one_round, action):
    node = scripted_node(COUNTED, action, COUNTED)
    counters = connect(node)
    counters.increment()
    with pytest.raises(CounterError) as caught:
        counters.increment()
    assert caught.value.key == node.keys[1]
    counters.increment()
    assert not node.keys[2].startswith(next_session_key_prefix(node.keys[1]))


def test_sessions_keep_the_key_table_small(connect):
    with run_node("--max-idempotency-keys", "10") as url:
        counters = connect(url)
        with counters.buffer() as buffer:
            for _ in range(30):
                counters.increment("orders")
                with pytest.raises(OutOfBounds):
                    counters.increment("orders", max=0)
                buffer.add("views")
                assert buffer.flush(20)
        assert dict(counters.counts()) == {"orders": 30, "views": 30}


def test_clients_with_different_seeds_agree_on_a_counters_node(shared_cluster, connect):
    aliases = [url.replace("127.0.0.1", "localhost") for url in shared_cluster]
    clients = [connect(url, discover=True) for url in aliases]
    names = [f"hashed/{number}" for number in range(50)]
    with ThreadPoolExecutor(8) as pool:  # the first calls overlap with discovery
        choices = [
            [count.node for count in pool.map(partial(client.increment, max=3), names)]
            for client in clients
        ]
    assert choices[0] == choices[1] == choices[2]
    assert set(choices[0]) == set(shared_cluster)


def peers_response(url, node_id):
    """Return a `GET /peers` response that lists one live peer."""
    peer = {"id": node_id, "address": url.removeprefix("http://"), "state": "active"}
    return response(200, {"self": {"id": "seed", "address": ""}, "peers": [peer]})


def test_failover_to_a_discovered_node(shared_node, scripted_node, connect):
    node_id = connect(shared_node).peers().nodes[shared_node]["self"]["id"]
    seed = scripted_node(peers_response(shared_node, node_id), CUT)
    assert connect(seed, discover=True).increment("discovered").node == shared_node


def test_advertised_address_that_leads_to_another_cluster_is_ignored(
    shared_node, scripted_node, connect, one_round
):
    seed = scripted_node(peers_response(shared_node, "another-node"), response(503))
    with pytest.raises(Unreachable):
        connect(seed, discover=True).increment("stranger")
    assert connect(shared_node).count("stranger") == 0


def test_a_hung_member_does_not_keep_others_from_being_discovered(
    shared_node, scripted_node, connect, monkeypatch
):
    monkeypatch.setattr("counter_client.transport.router.jitter.shuffle", lambda nodes: None)
    healthy = connect(shared_node).peers().nodes[shared_node]["self"]
    hung = {"id": "hung", "address": str(scripted_node(HANG)).removeprefix("http://")}
    members = {"self": {"id": "seed", "address": ""}, "peers": [hung, healthy]}
    seed = scripted_node(response(200, members), CUT)
    assert connect(seed, discover=True, timeout=8, deadline=12).increment("h").node == shared_node
