"""The limit on different widths."""

import pytest

from counter.errors import Reason
from tests.helpers import HOUR, NOW, add, apply, count, new_store, rejected, send

# 50 unusual widths, which is the limit. 90s is a usual width.
UNUSUAL_NAMES = [f"job@{seconds}s" for seconds in range(61, 112) if seconds != 90]


@pytest.fixture
def store():
    """A store with as many unusual widths as it accepts."""
    store = new_store()
    apply(store, dict.fromkeys(UNUSUAL_NAMES, 1), now=NOW - HOUR)
    return store


def test_another_unusual_width_is_refused_even_once_the_others_have_expired(store):
    default_policies = frozenset([()])
    store.collector.expire_windows(default_policies, as_of=NOW, now=NOW)
    with rejected(Reason.INVALID):
        add(store, "job@1001s")


def test_one_batch_cannot_exceed_the_limit():
    batch = dict.fromkeys([*UNUSUAL_NAMES, "job@1001s"], 1)
    with rejected(Reason.INVALID):
        apply(new_store(), batch)


@pytest.mark.parametrize("name", ["a", "a@15m", "a@3600s", "a@90d", "a@12mo", "a@61s"])
def test_usual_and_stored_widths_keep_working(store, name):
    assert add(store, name).counts == {name: 1}


def test_a_width_from_a_peer_works_beyond_the_limit(store):
    peer = new_store()
    add(peer, "job@1001s")
    send(peer, store)
    add(store, "job@1001s")
    assert count(store, "job@1001s") == 2
