"""The messages between nodes: which are understood, and which are refused."""

import contextlib
import itertools
import json

import pytest

from counter.cluster.decoding import decode
from counter.cluster.messages import (
    MAX_BODY_BYTES,
    Member,
    Message,
    Nonces,
    Signer,
    WrongSignature,
    encode,
    hash_body,
)
from counter.crdt.encoding import decode_change
from counter.crdt.store import CounterStore
from counter.runtime.config import Config
from counter_server import Node
from tests.helpers import ALL, NOW, list_values, send_changes

A = "aaaaaaaa-0000-8000"
B = "bbbbbbbb-0000-8000"
C = "cccccccc-0000-8000"

# The first ones are never valid.  The others are valid in some places.
STRANGE_VALUES = [None, -1, 2**62, 1.5, 1e400, "x" * 300, "é\n", [[]]]
STRANGE_VALUES += [True, 0, 5, 2**62 - 1, "", "a", "h:1", A, B, C, [], {}, {C: 5}]


def make_message():
    """Return a message that has a value for every field."""
    counter = CounterStore(new_replica=lambda: A)
    other = CounterStore(new_replica=lambda: B)
    for node in (counter, other):
        node.increment_many({"a": 1, "w@1h": 2}, NOW, "key")
    counter.reset("a", 3, NOW)
    for change in other.changes_since({}):
        counter.merge(change)
    return Message(
        sender=Member(B, "10.0.0.1:80", incarnation=3),
        wall_s=NOW,
        clocks={"10.0.0.1:80": (NOW, 5.0)},
        version="2.0",
        ready=True,
        to="",
        nonce="",
        refused=True,
        rumors=[Member(C, "10.0.0.2:80", 1, 2)],
        members={"": "ab", "0": {C: 3}},
        counts={"a": "12"},
        cancelled={"b": "34"},
        holds={A: 2},
        offers={B: 4},
        wants={A: 0},
        changes=counter.changes_since({}),
        spares={C: 5},
    )


def vary(value):
    """Yield copies of a JSON value.  In each, one part is replaced by a strange value."""
    yield from STRANGE_VALUES
    if isinstance(value, dict):
        for key, item in value.items():
            others = {other: value[other] for other in value if other != key}
            for strange in vary(item):
                yield {**others, key: strange}
            for strange_key in ("", "x" * 300, A, "a"):
                yield {**others, strange_key: item}
    if isinstance(value, list):
        for index, item in enumerate(value):
            for strange in vary(item):
                yield [*value[:index], strange, *value[index + 1 :]]


def test_a_message_is_decoded_as_it_was_encoded():
    """Fields that a node does not know come from a newer version, and are ignored."""
    body = encode(make_message())
    assert encode(decode(body)) == body
    newer = json.loads(body) | {"new": 1}
    assert encode(decode(json.dumps(newer).encode())) == body


@pytest.mark.parametrize("step", [9, pytest.param(1, marks=pytest.mark.heavy)])
def test_strange_messages_are_refused_or_do_no_harm(step):
    """They come with a valid signature and nonce, as from a node that has a bug."""
    node = Node(Config(port=0))
    node.server.server_close()
    node.counter.increment("own", 5, NOW)
    signer = Signer([], cluster="counter")

    def send(fields):
        """Send a message twice, because the first answer has the nonce for the next one."""
        for _ in range(2):
            body = json.dumps(fields).encode()
            _, answer = node.replicator.receive(signer.sign(hash_body(body)), body)
            assert len(answer) < MAX_BODY_BYTES
            assert encode(decode(answer)) == answer
            fields = {**fields, "nonce": json.loads(answer)["nonce"]}
        return json.loads(answer)

    message = json.loads(encode(make_message()))
    message["to"] = node.members.own.id
    accepted = 0
    for fields in itertools.islice(vary(message), 0, None, step):
        with contextlib.suppress(ValueError):
            accepted += "refused" not in send(fields)
    assert accepted > 200 / step
    assert "refused" not in send(message)
    assert node.counter.value("own", NOW) == 5


@pytest.mark.parametrize("step", [9, pytest.param(1, marks=pytest.mark.heavy)])
def test_the_next_node_accepts_whatever_a_node_has_merged(step):
    """Otherwise, a strange change would stay between two nodes for ever."""
    changes = json.loads(encode(make_message()))["changes"]
    variants = itertools.chain.from_iterable(map(vary, changes))
    for variant in itertools.islice(variants, 0, None, step):
        counter = CounterStore()
        for change in (variant, *changes):
            with contextlib.suppress(ValueError):
                counter.merge(decode_change(change))
        for limit in (ALL, 2):
            peer = CounterStore()
            send_changes(counter, peer, limit)
            assert peer.contents() == counter.contents()
            assert list_values(peer) == list_values(counter)


def test_a_nonce_is_accepted_once_and_from_one_sender():
    nonces = Nonces()
    nonce = nonces.next("a")
    assert not nonces.accept("b", nonce)
    assert nonces.accept("a", nonce)
    assert not nonces.accept("a", nonce)


def test_signatures_depend_on_secret_cluster_and_request():
    signer = Signer([b"new", b"old"], "counter")
    signer.check(Signer([b"old"], "counter").sign("x"), "x")
    other_cluster = Signer([b"old"], "another").sign("x")
    other_request = signer.sign("x", "another request")
    for signature in (other_cluster, other_request, "", "é"):
        with pytest.raises(WrongSignature):
            signer.check(signature, "x")
