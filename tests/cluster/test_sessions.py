"""The connections between nodes: they are reused, and replaced if they die silently."""

import ctypes
import itertools
import secrets
import socket
import struct
import sys

import pytest

from counter.cluster import transport
from counter.cluster.protocol import SYNC
from counter.cluster.sessions import MAX_POOLED_BYTES, is_large, new_pooled_session
from counter.cluster.signing import Signer
from counter.config import Config
from counter.crdt.retries.records import IdempotencyKey
from counter.errors import PeerError
from replication import new_retry
from tests.cluster.fakes import new_idle_node, new_member, new_message, respond
from tests.helpers import HOUR, NOW, add, apply, new_store, reset

only_on_linux = pytest.mark.skipif(sys.platform != "linux", reason="requires TCP_USER_TIMEOUT")
SO_ATTACH_FILTER = 26
BPF_RET = 0x06


def drop_incoming_packets(connection):
    """Make Linux discard a socket's packets without acknowledging them, as a firewall would."""
    accept_nothing = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RET, 0, 0, 0))
    program = struct.pack("HP", 1, ctypes.addressof(accept_nothing))
    try:
        connection.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)
    except PermissionError:
        pytest.skip("on this kernel, only root can filter a TCP socket")


def send_sync(session, node):
    """Send a sync, with a timeout so long that only the socket can notice a dead connection."""
    message = new_message(receiver=node.app.cluster.peers.own.id)
    config = Config()
    transport.post(session, node.address, SYNC, message, HOUR, config=config, signer=Signer(config))


def get_pool(session):
    pools = session.get_adapter("http://").poolmanager.pools
    [key] = pools.keys()
    return pools[key]


def get_socket_options(session):
    options = session.get_adapter("http://").poolmanager.connection_pool_kw["socket_options"]
    return {(level, name): value for level, name, value in options}


def test_a_pooled_session_keeps_its_connection(node):
    with new_pooled_session(Config(), new_retry(backoff_s=0)) as session:
        for _ in range(3):
            send_sync(session, node)
        pool = get_pool(session)
        assert (pool.num_requests, pool.num_connections) == (3, 1)
        assert (socket.SOL_SOCKET, socket.SO_KEEPALIVE) in get_socket_options(session)


@only_on_linux
def test_a_connection_that_has_died_silently_is_replaced(node):
    with new_pooled_session(Config(), new_retry(backoff_s=0)) as session:
        send_sync(session, node)
        for connection in list(node.server.connections._slots):
            drop_incoming_packets(connection)

        send_sync(session, node)

        assert get_pool(session).num_requests == 3  # The second sync has needed a retry.


@only_on_linux
@pytest.mark.parametrize(("rows", "may_stall"), [(1, False), (3000, True)])
def test_only_a_large_sync_may_stall_and_both_kinds_are_retried(rows, may_stall):
    sessions = []

    def post(session, *_arguments):
        sessions.append(session)
        raise PeerError("lost")

    node = new_idle_node(post)
    peer = new_member()
    respond(node, new_message(peer))
    node.cluster.record_join()
    apply(node.store, {f"c{number}": 1 for number in range(rows)})
    node.replicator.sync(peer.id)

    [session] = sessions
    has_timeout = (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) in get_socket_options(session)
    assert has_timeout != may_stall
    assert session.get_adapter("http://").max_retries.total > 0


def fill_with_members(store, number):
    for member in range(64):
        add(store, f"c{number}@1d:unique", f"member-{member}")


def fill_with_days(store, number):
    for day in range(32):
        add(store, f"c{number}@1d", 10**9, at=NOW - day * 24 * HOUR)


def fill_with_resets(store, number):
    add(store, f"{number:x>250}")
    reset(store, f"{number:x>250}", 5)


def fill_with_keys(store, number):
    for _ in range(100):
        add(store, "c", key=IdempotencyKey(secrets.token_hex(8), secrets.token_hex(8), HOUR))


@pytest.mark.parametrize(
    "fill",
    [
        lambda store, number: add(store, f"c{number}"),
        lambda store, number: add(store, f"{number:x>250}"),
        lambda store, number: add(store, f"{number:é>120}"),
        fill_with_members,
        fill_with_days,
        fill_with_resets,
        fill_with_keys,
    ],
    ids=["short names", "long names", "escaped names", "members", "days", "resets", "keys"],
)
def test_a_sync_is_large_by_its_bytes_whatever_it_carries(fill):
    store, numbers = new_store(), itertools.count()

    def grow_to(size):
        """Add rows until a sync has `size` bytes, and return that sync."""
        while True:
            for number in itertools.islice(numbers, 50):
                fill(store, number)
            delta = store.delta({})
            message = new_message(has_delta=True, rows=delta.rows, pages=delta.pages)
            if sum(map(len, message.encode())) > size:
                return message

    assert not is_large(grow_to(MAX_POOLED_BYTES / 4))
    assert is_large(grow_to(MAX_POOLED_BYTES * 1.5))


@only_on_linux
@pytest.mark.parametrize("peer_timeout", [1, 5, 30])
def test_the_sockets_timeout_is_no_shorter_than_a_heartbeats(peer_timeout):
    """With less time, a very distant peer would stay active, but would never receive a push."""
    config = Config(peer_timeout=peer_timeout)
    with new_pooled_session(config, new_retry(backoff_s=0)) as session:
        timeout_ms = get_socket_options(session)[socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT]
    assert timeout_ms >= config.heartbeat_timeout * 1000


def test_a_socket_option_that_the_system_refuses_is_left_out(node, monkeypatch):
    monkeypatch.setattr(socket, "TCP_KEEPIDLE", 9999, raising=False)
    longest_timeout = Config(peer_timeout=10_000_000)
    with new_pooled_session(longest_timeout, new_retry(backoff_s=0)) as session:
        send_sync(session, node)
