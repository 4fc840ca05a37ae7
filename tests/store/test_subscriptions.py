"""Callbacks for changes to counters."""

from unittest.mock import Mock

import pytest

from counter.store import CounterStore
from tests.helpers import NOW, send_changes
from tests.store.pairs import create_pair, sync


@pytest.mark.parametrize("name", ["", "a"])
def test_subscriber_is_called_once_on_the_next_change(name):
    store, peer = create_pair()
    peer.increment("a", 1, NOW)
    callback = Mock()
    changes = [
        lambda: store.increment("a", 1, NOW),
        lambda: store.resets.reset("a", 0, NOW),
        lambda: send_changes(peer, store),
        store.stop,
    ]
    for count, change in enumerate(changes, start=1):
        store.subscriptions.add(callback, name)
        change()
        change()
        assert callback.call_count == count


def test_subscriber_wakes_only_for_its_own_counter():
    store, peer = create_pair()
    callback = Mock()
    store.subscriptions.add(callback, "w@60m")
    for node in (store, peer):
        node.increment("other", 1, NOW)
    sync(store, peer)
    callback.assert_not_called()
    store.increment("w@1h", 1, NOW)
    callback.assert_called_once()


def test_unsubscribed_callback_is_not_called():
    store = CounterStore()
    callback = Mock()
    store.subscriptions.add(callback, "a")
    store.subscriptions.remove(callback, "a")
    store.increment("a", 1, NOW)
    callback.assert_not_called()


def test_subscriber_is_called_for_a_counter_on_an_early_page():
    store, peer = create_pair()
    peer.increment_many(dict.fromkeys("abcdef", 1), NOW)
    callback = Mock()
    store.subscriptions.add(callback, "a")
    send_changes(peer, store, limit=2)
    callback.assert_called_once()
