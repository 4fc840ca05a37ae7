"""Encoding, fuzzing and signing of peer messages."""

import contextlib
import itertools
import json

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from counter.crdt.encoding import decode_change
from counter.rpc import messages
from counter.rpc.codec import decode, encode, to_json
from counter.rpc.errors import PeerRejected
from counter.rpc.messages import PROTOCOL_VERSION, Envelope, Member, Page, SyncStatus
from counter.rpc.signing import BadSignature, Signer
from counter.store import CounterStore
from tests.helpers import ALL, KEY, NOW, list_values, send_changes
from tests.simulation.network import simulated_network

NODE_A = "aaaaaaaa-0000-8000"
NODE_B = "bbbbbbbb-0000-8000"
NODE_C = "cccccccc-0000-8000"

INVALID_VALUES = [None, -1, 2**62, 1.5, 1e400, "x" * 300, "é\n", "\ud800", [[]], "h:99999"]
PLAUSIBLE_VALUES = [
    True,
    0,
    5,
    2**62 - 1,
    "",
    "a",
    "h:1",
    "..:1",
    NODE_A,
    NODE_B,
    NODE_C,
    [],
    {},
    {NODE_C: 5},
]
FUZZ_VALUES = INVALID_VALUES + PLAUSIBLE_VALUES

JSON_VALUES = st.recursive(
    st.sampled_from(FUZZ_VALUES) | st.integers() | st.floats() | st.text(st.characters()),
    lambda values: st.lists(values) | st.dictionaries(st.text(), values),
    max_leaves=3,
)


def make_page():
    """Return a page with increments, windows, keys, a reset and a cancellation."""
    store = CounterStore(new_replica=lambda: NODE_A)
    other = CounterStore(new_replica=lambda: NODE_B)
    for node in (store, other):
        node.increment_many({"a": 1, "w@1h": 2}, NOW, KEY)
    store.resets.reset("a", 3, NOW)
    send_changes(other, store)
    start = {NODE_A: 0, NODE_B: 0}
    cancellations, end = store.cancellations_after(0, ALL)
    return Page(
        cancellations=cancellations,
        deltas=store.snapshot(start).page(start, ALL),
        log_position=end,
        has_more=False,
    )


PAGE = make_page()
STATUS = SyncStatus({NODE_A: 2}, log_position=1, log_digest="digest", has_caught_up=True)
HEARTBEAT = messages.Heartbeat(
    sender=Member(NODE_B, "10.0.0.1:80", "3.0", beat=3, is_seeking=True),
    members=[Member(NODE_C, "[::1]:80", beat=1, silent_s=9.5, has_left=True)],
    receiver_address="h1:1",
    piggyback=messages.Piggyback(STATUS, NOW),
)
REQUESTS = {
    messages.HELLO: messages.Empty(),
    messages.HEARTBEAT: HEARTBEAT,
    messages.PUSH: PAGE,
    messages.PULL: messages.PullRequest(STATUS, received={NODE_B: 1}),
    messages.HANDOFF: messages.SpareReplicas({NODE_C: 5}),
}
MESSAGES = [*REQUESTS.values(), STATUS]


def as_json(message):
    return json.loads(json.dumps(to_json(message)))


def vary(value, replacements=FUZZ_VALUES):
    """Yield copies of a JSON value, each with one part replaced."""
    yield from replacements
    if isinstance(value, dict):
        for key, item in value.items():
            others = {other: value[other] for other in value if other != key}
            for variant in vary(item, replacements):
                yield {**others, key: variant}
            for new_key in replacements:
                if isinstance(new_key, str):
                    yield {**others, new_key: item}
    if isinstance(value, list):
        for index, item in enumerate(value):
            for variant in vary(item, replacements):
                yield [*value[:index], variant, *value[index + 1 :]]


def accepted_variants(envelope, replacements=FUZZ_VALUES):
    """Yield the fuzzed copies of an envelope that the decoder accepts."""
    for fields in vary(as_json(envelope), replacements):
        with contextlib.suppress(ValueError, PeerRejected):
            yield decode(json.dumps(fields).encode(), type(envelope.message))


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_a_message_survives_a_round_trip_and_unknown_fields_are_ignored(message):
    envelope = Envelope(PROTOCOL_VERSION, NODE_A, NODE_B, 1, message)
    fields = json.loads(encode(envelope))
    fields["added_later"] = fields["message"]["added_later"] = 1
    assert decode(json.dumps(fields).encode(), type(message)) == envelope


@settings(max_examples=25, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.sampled_from(MESSAGES), JSON_VALUES)
def test_every_accepted_message_can_be_forwarded(message, value):
    for envelope in accepted_variants(
        Envelope(PROTOCOL_VERSION, NODE_A, NODE_B, 1, message), [value]
    ):
        assert decode(encode(envelope), type(message)) == envelope


# The normal suite tries only every `step`th variant. The heavy suite tries them all.
@pytest.mark.parametrize("step", [19, pytest.param(1, marks=pytest.mark.heavy)])
@pytest.mark.parametrize("endpoint", REQUESTS, ids=lambda endpoint: endpoint.path)
def test_a_fuzzed_request_does_not_break_replication(endpoint, step):
    message = REQUESTS[endpoint]
    variants = accepted_variants(Envelope(PROTOCOL_VERSION, NODE_B, NODE_A, 1, message))
    contents = [variant.message for variant in variants if variant.message is not None]
    assert contents
    for content in contents[::step]:
        with simulated_network(seed=1) as network:
            node = network.start("h1:1")
            node.increment("own", 5)
            response = node.dispatcher.dispatch(
                endpoint, Envelope(PROTOCOL_VERSION, NODE_B, node.id, 1, content)
            )
            assert decode(encode(response), type(response.message)) == response
            peer = network.start("h2:1", ["h1:1"])
            network.wait_until(network.counts_agree)
            assert peer.store.value("own", NOW) == 5


@pytest.mark.parametrize("step", [9, pytest.param(1, marks=pytest.mark.heavy)])
def test_every_merged_change_is_accepted_by_peers(step):
    """A change that one node merges but its peers reject would block replication forever."""
    changes = as_json([*PAGE.cancellations, *PAGE.deltas])
    variants = itertools.chain.from_iterable(map(vary, changes))
    for variant in itertools.islice(variants, 0, None, step):
        store = CounterStore()
        for change in (variant, *changes):
            with contextlib.suppress(ValueError):
                store.merge(decode_change(change))
        for limit in (ALL, 2):
            peer = CounterStore()
            send_changes(store, peer, limit)
            assert peer.vector() == store.vector()
            assert list_values(peer) == list_values(store)


def test_a_signature_depends_on_the_secret_the_cluster_and_the_context():
    signer = Signer([b"new", b"old"], "counter")
    signer.verify(Signer([b"old"], "counter").sign("x", "/path"), "x", "/path")
    other_secret = Signer([b"other"], "counter").sign("x", "/path")
    other_cluster = Signer([b"old"], "other").sign("x", "/path")
    for signature in (other_secret, other_cluster, signer.sign("x", "/other"), "", "é"):
        with pytest.raises(BadSignature):
            signer.verify(signature, "x", "/path")
