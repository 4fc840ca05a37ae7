"""Pushing, retrying and merging. tests/scenarios covers partitions and crashes."""

import json
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from counter.cluster.protocol import HEARTBEAT, SYNC, Message
from counter.crdt.retries.pages import Page
from counter.crdt.retries.records import IdempotencyKey
from counter.crdt.table import MAX_SEQ, new_id
from counter.errors import PeerError, Reason, Rejected
from counter.node.barriers import wait_for_acks
from counter_server import internal_routes
from tests.cluster import fakes
from tests.cluster.fakes import new_member, new_message, serve
from tests.helpers import (
    HOUR,
    NOW,
    UNREACHABLE,
    Client,
    add,
    count,
    list_counts,
    new_store,
    rejected,
    reset,
    send,
    wait_until,
)

pytestmark = pytest.mark.quick

PEER = new_member("h2:1")
IDEMPOTENCY_KEY = IdempotencyKey("key", "request", ttl_s=60)


def new_idle_node(post=None):
    """Return a node that knows PEER, and whose worker pools never start a thread."""
    node = fakes.new_idle_node(post)
    node.gossip.merge([PEER])
    return node


def new_sync(store, *, to):
    """Return the message in which PEER sends all the rows of `store` to the node `to`."""
    everything = store.delta({})
    return new_message(
        PEER, receiver=to.cluster.peers.own.id, has_delta=True, **everything._asdict()
    )


def over_the_wire(message):
    """Encode and decode a message. Decoding rejects an invalid message, as a receiver would."""
    return Message.decode(message.encode())


# Sending


def test_urllib3_retries_a_push_with_growing_delays_and_it_counts_once(start_node, monkeypatch):
    """A proxy delivers every push, but drops the responses to the first four."""
    pushes = []
    delay_after_push = {}  # {2: 0.04} means that urllib3 slept for 0.04 s after the second push.

    def drop_first_push_responses(request, body):
        with Client(receiver.address) as client:
            response = client.post(request.path, data=body, headers=dict(request.headers))
        if request.path == SYNC:
            pushes.append(body)
            if len(pushes) <= 4:
                return
        request.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + response.content)

    def record_delay(seconds):
        delay_after_push.setdefault(len(pushes), seconds)

    monkeypatch.setattr("urllib3.util.retry.time", SimpleNamespace(sleep=record_delay))
    with serve(drop_first_push_responses) as proxy:
        # The receiver cannot dial the sender, so only a push can deliver the increment.
        slow_heartbeats = {"heartbeat_interval": 99, "peer_timeout": 999}
        receiver = start_node(advertise=proxy, **slow_heartbeats)
        wait_until(lambda: receiver.get("/readyz").ok)
        sender = start_node(
            peers=(proxy,), advertise=UNREACHABLE, retry_backoff=0.02, **slow_heartbeats
        )
        wait_until(lambda: sender.get("/readyz").ok)

        sender.post("/increment")
        wait_until(lambda: len(pushes) >= 5)

    first_push = pushes[0]
    assert pushes[:5] == [first_push] * 5, "a retry must resend the same body"
    assert 1 not in delay_after_push, "the first retry is immediate"
    assert delay_after_push[2] == pytest.approx(0.04, rel=0.25)  # The jitter is up to 25%.
    assert delay_after_push[3] == 2 * delay_after_push[2]
    assert delay_after_push[4] == 2 * delay_after_push[3]
    assert receiver.count() == 1


def test_nodes_do_not_retry_in_step():
    """Each node applies its own random jitter to the backoff."""
    distinct_backoffs = set()

    def post(session, *_arguments):
        retry = session.get_adapter("http://").max_retries
        distinct_backoffs.add(retry.backoff_factor)
        raise PeerError("lost")

    for _ in range(3):
        node = new_idle_node(post)
        node.cluster.record_join()  # A joining node does not retry.
        node.replicator.sync(PEER.id)

    assert len(distinct_backoffs) == 3


def test_failed_syncs_are_all_counted_but_logged_only_now_and_then(caplog):
    node = new_idle_node(post=Mock(side_effect=PeerError("Connection refused")))

    for _ in range(3):
        node.replicator.sync(PEER.id)
    assert node.replicator.failed_syncs == 3
    assert caplog.text.count("sync failed: addr=h2:1 error=Connection refused") == 1

    node.clock.now += HOUR
    node.replicator.sync(PEER.id)
    assert caplog.text.count("sync failed") == 2


def test_a_refused_sync_does_not_wake_the_fresh_reads_that_would_repeat_it():
    node = new_idle_node(post=Mock(side_effect=PeerError("the sender has left the cluster")))
    node.cluster.progress = Mock()
    node.replicator.sync(PEER.id)
    assert node.replicator.failed_syncs == 1
    node.cluster.progress.notify.assert_not_called()


def test_a_node_that_has_left_does_not_warn_that_its_syncs_are_refused(caplog):
    def leave_during_the_request(*_arguments):
        node.cluster.peers.renew_entry(has_left=True)
        raise PeerError("the sender has left the cluster")

    node = new_idle_node(post=leave_during_the_request)
    node.replicator.sync(PEER.id)
    assert "sync failed" not in caplog.text


def test_a_write_waits_for_no_more_peers_than_it_needs(monkeypatch):
    """Two acks take only one peer, and the node picks the peer that has been keeping up."""
    node = new_idle_node()
    earlier_write = add(node.store, "a").id
    lagging_peer = PEER
    up_to_date_peer = new_member("h3:1")
    fakes.respond(node, new_message(lagging_peer, vector={}))
    fakes.respond(
        node, new_message(up_to_date_peer, vector={earlier_write.writer: earlier_write.seq})
    )
    node.cluster.record_join()
    submit_sync = Mock()
    monkeypatch.setattr("counter.process.threads.WorkerPool.submit", submit_sync)

    write = add(node.store, "a").id
    acks = wait_for_acks(node.cluster, node.replicator, write, wanted=2, timeout_s=0)

    assert acks == 1  # only the node's own
    submit_sync.assert_called_once_with(up_to_date_peer.id)


def test_concurrent_writes_all_get_their_acks(cluster):
    """Each of the three nodes gets ten writes with acks=2 while it gets ten with acks=3."""

    def write_ten_times(node, wanted_acks):
        with Client(node.address) as client:
            for _ in range(10):
                response = client.post(f"/increment?acks={wanted_acks}")
                assert response.json()["acks"] >= wanted_acks

    futures = []
    with ThreadPoolExecutor(max_workers=6) as pool:
        for node in cluster:
            futures.append(pool.submit(write_ten_times, node, wanted_acks=2))
            futures.append(pool.submit(write_ten_times, node, wanted_acks=3))
    for future in futures:
        future.result()  # raises the thread's exception, if any

    wait_until(lambda: [node.count() for node in cluster] == [60, 60, 60])


# Receiving


def test_a_replayed_sync_counts_once():
    node = new_idle_node()
    source = new_store()
    add(source, "a", 5)
    older_sync = new_sync(source, to=node)
    add(source, "a", 2)
    newer_sync = new_sync(source, to=node)

    node.replicator.handle_sync(older_sync)
    node.replicator.handle_sync(older_sync)
    node.replicator.handle_sync(newer_sync)
    node.replicator.handle_sync(older_sync)

    assert count(node.store, "a") == 7


def test_a_page_that_the_node_already_has_is_not_unpacked(monkeypatch):
    node = new_idle_node()
    source = new_store()
    add(source, "a", key=IDEMPOTENCY_KEY)
    encoded_sync = list(new_sync(source, to=node).encode())
    node.replicator.handle_sync(Message.decode(encoded_sync))

    monkeypatch.setattr(Page, "unpack", lambda _: pytest.fail("a duplicate was unpacked"))
    node.replicator.handle_sync(Message.decode(encoded_sync))


def test_a_replayed_heartbeat_says_nothing_about_the_clocks():
    node = new_idle_node()
    node.gossip.handle_heartbeat(new_message(PEER, time=NOW - HOUR))
    assert node.cluster.peers.get(PEER.id).skew_s == 0


def test_rows_for_another_node_are_not_merged():
    node = new_idle_node()
    other_node = new_idle_node()
    source = new_store()
    add(source, "a")

    with rejected(Reason.WRONG_NODE):
        node.replicator.handle_sync(new_sync(source, to=other_node))

    assert node.store.vector() == {}


def test_an_impossible_vector_is_rejected_and_changes_nothing():
    node = new_idle_node()
    add(node.store, "a")
    vector_before = node.store.vector()
    peers_before = node.cluster.peers.current()
    impossible = {new_id(): MAX_SEQ - 1}  # more writes than any node can have made
    message = new_message(
        PEER, receiver=node.cluster.peers.own.id, vector=impossible, has_delta=True
    )

    with rejected(Reason.INVALID):
        node.replicator.handle_sync(message)

    assert node.store.vector() == vector_before
    assert node.cluster.peers.current() == peers_before


def test_the_highest_accepted_sequence_number_leaves_room_for_more_writes():
    """The limit grows with time, so a second later a peer accepts the node's next write."""
    node = new_idle_node()
    highest_accepted = int(2**50 + NOW * 1_000_000)  # the limit in validation.is_absurd()
    vector = {new_id(): highest_accepted}
    message = new_message(receiver=node.cluster.peers.own.id, vector=vector, has_delta=True)
    node.replicator.handle_sync(message)
    add(node.store, "a")

    peer = new_idle_node()
    peer.clock.now += 1
    peer.replicator.handle_sync(over_the_wire(new_sync(node.store, to=peer)))

    assert count(peer.store, "a") == 1


# Fuzzing

ID = "cccccccc-0000-8000"
INVALID_VALUES = [None, -1, 2**62, 1.5, 1e400, "x" * 400, "é\n", "\ud800", [[]], "h:99999"]
PLAUSIBLE_VALUES = [True, 0, 1, 5, 2**62 - 1, "", "a", "w@1h", "..:1", ID, [], {}, {ID: 5}]


def vary(value):
    """Yield copies of a JSON value, each with one part replaced."""
    yield from INVALID_VALUES + PLAUSIBLE_VALUES
    if isinstance(value, dict):
        for key, item in value.items():
            for variant in vary(item):
                yield value | {key: variant}
    if isinstance(value, list):
        for index, item in enumerate(value):
            for variant in vary(item):
                copy = list(value)
                copy[index] = variant
                yield copy


def new_store_with_every_kind_of_row():
    store = new_store()
    other = new_store()
    add(store, "w@1h", 2, key=IDEMPOTENCY_KEY)
    add(other, "w@1h", 2, key=IDEMPOTENCY_KEY)
    send(other, store)  # Both stores counted the same request, so one increment is undone.
    add(store, "a")
    reset(store, "a", 3)
    reset(store, "a", 4)  # leaves a tombstone
    add(store, "old@1s", now=NOW - HOUR)
    store.collector.expire_windows(frozenset([()]), as_of=NOW, now=NOW)
    store.close(ID)
    return store


def list_variants(message):
    """Return copies of a message, as lists of JSON documents, each with one part replaced."""
    documents = [json.loads(line) for line in message.encode()]
    return [variant for variant in vary(documents) if isinstance(variant, list)]


# The normal suite tries only every `step`th variant. The heavy suite tries them all.
@pytest.mark.parametrize("step", [13, pytest.param(1, marks=pytest.mark.heavy)])
@pytest.mark.parametrize("path", [HEARTBEAT, SYNC], ids=["heartbeat", "sync"])
def test_a_fuzzed_request_is_rejected_or_can_be_passed_on(path, step, monkeypatch):
    """A message that one node merges but its peers reject would block replication forever."""
    monkeypatch.setattr("os._exit", lambda _: pytest.fail("the node has ended its own process"))
    monkeypatch.setattr("counter_server.new_id", lambda: ID)  # All nodes share the receiver's id.
    if path == SYNC:
        original = new_sync(new_store_with_every_kind_of_row(), to=new_idle_node())
    else:
        original = new_message(PEER, vector={ID: 2}, members=[new_member(keep=["@1d=9"])])
    variants = list_variants(original)

    accepted = 0
    for variant in variants[::step]:
        node = new_idle_node()
        add(node.store, "own", 5)
        handle = internal_routes(node)[path]
        lines = [json.dumps(document).encode() for document in variant]
        try:
            response = handle(Message.decode(lines))
        except Rejected:
            assert list_counts(node.store) == {"own": 5}
            continue
        accepted += 1

        # The response is valid, cleanup still works, and a peer accepts all that the node now has.
        over_the_wire(response)
        node.cleaner.expire()
        peer = new_idle_node()
        peer.replicator.handle_sync(over_the_wire(new_sync(node.store, to=peer)))
        assert list_counts(peer.store) == list_counts(node.store)
        assert count(peer.store, "own") == 5

    assert accepted > 0
