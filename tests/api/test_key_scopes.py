"""Whose idempotency keys are the same key, on a node with tokens."""

import time

import pytest

from counter.crdt.identifiers import Key
from counter.security.tokens import hash_text
from tests.helpers import HOUR, get_problem, wait_until, write_private

SESSION_ID, HOME = "a" * 32, "11111111-0000-8000"
SESSION_KEY = f"session:{SESSION_ID}/{HOME}/1"
NAME = "usage/acme/tokens"
TOKENS = """
write old      usage/
write new      usage/
write extended usage/
write extended views/
write admin
write acme     usage/acme/
write bolt     usage/bolt/
write shop     shop.
write blog     blog.
"""

both_kinds_of_key = pytest.mark.parametrize("key", ["event-1", SESSION_KEY])


@pytest.fixture
def options(tmp_path):
    return {
        "token_file": write_private(tmp_path / "tokens", TOKENS),
        "secret_file": write_private(tmp_path / "secret", "s" * 64),
    }


@pytest.fixture
def node(start_node, options):
    return start_node(**options)


def send(node, token, key, name=NAME):
    headers = {"Authorization": f"Bearer {token}", "Idempotency-Key": key}
    return node.post(f"/increment/{name}", headers=headers)


def is_replay(response):
    assert response.status_code == 200
    return "Idempotent-Replayed" in response.headers


def as_stored_by_3_0(token, key):
    if key == SESSION_KEY:
        return Key(f"{hash_text(f'{hash_text(token)} {SESSION_ID}')[:32]}/{HOME}", HOUR, number=1)
    return Key(hash_text(f"{hash_text(token)} {key}"), HOUR)


@both_kinds_of_key
@pytest.mark.parametrize("token", ["new", "extended"])
def test_a_key_survives_the_replacement_of_its_token(node, key, token):
    send(node, "old", key)
    assert is_replay(send(node, token, key))


@pytest.mark.parametrize("token", ["admin", "acme"])
def test_a_key_survives_a_wider_or_narrower_prefix(node, token):
    send(node, "old", "event-1")
    assert is_replay(send(node, token, "event-1"))


@both_kinds_of_key
def test_tenants_cannot_replay_or_block_each_others_keys(node, key):
    for token, name in [
        ("acme", "usage/acme/tokens"),
        ("bolt", "usage/bolt/tokens"),
        ("shop", "shop.orders"),
        ("blog", "blog.views"),
        ("admin", "shop.orders"),
    ]:
        assert not is_replay(send(node, token, key, name))
        assert is_replay(send(node, token, key, name))


def test_a_key_cannot_be_reused_for_another_meter(node):
    send(node, "old", "event-1")
    assert get_problem(send(node, "new", "event-1", "usage/acme/images")) == (422, "key-reused")


@both_kinds_of_key
def test_a_key_stored_by_3_0_is_recognized(node, key):
    node.app.store.increment(NAME, 1, time.time(), as_stored_by_3_0("old", key))
    assert is_replay(send(node, "old", key))


@both_kinds_of_key
def test_a_3_0_peer_recognizes_new_keys(node, start_node, options, monkeypatch, key):
    monkeypatch.setattr("counter_server.__version__", "3.0.0")
    peer = start_node(peers=(node.address,), **options)
    wait_until(node.app.peers.known)
    send(node, "old", key)
    store, now = peer.app.store, time.time()
    wait_until(lambda: store.value(NAME, now))
    assert store.increment(NAME, 1, now, as_stored_by_3_0("old", key)).is_replay
