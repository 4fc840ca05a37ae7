"""A node frees something only when the other members can no longer need it."""

import gc
import threading

import pytest

from counter.cluster.membership import RESTART_S
from counter.cluster.upkeep import JUMP_GUARD_S, GuardedClock, Upkeep
from counter.config import Config
from counter.crdt.idempotency import Key
from counter.crdt.table import new_id
from counter.model.names import Name
from counter.store.store import Store
from peers import PeerTable
from tests.cluster.fakes import ManualClock, new_member, new_message
from tests.helpers import HOUR, NOW, Client, add, delete, wait_until

YEAR = 365 * 24 * HOUR


class Scene:
    """A node's store and upkeep, with peers that a test describes."""

    def __init__(self, **options):
        config, clock = Config(**options), ManualClock()
        self.store = Store(config, new_id(), new_salt=lambda: "salt")
        self.peers = PeerTable(new_member("h1:1"), config.peer_timeout, clock)
        self.clock = clock
        self.upkeep = Upkeep(config, self.store, self.peers, self.pull_from, GuardedClock(clock))

    def add_peer(self, *, is_reachable=True, has_joined=True, clock_at=NOW, keep=()):
        member = new_member(f"{new_id()}:1", keep=keep)
        self.peers.merge([member])
        if is_reachable:
            self.peers.record_response(member.address, new_message(member), 0)
        if clock_at:
            self.peers.record_status(new_message(member, time=clock_at, has_joined=has_joined), {})
        return member

    def pull_from(self, peers, _timeout_s):
        vector = self.store.vector()
        for peer in peers:
            self.peers.record_status(new_message(peer.member, vector=vector), vector)
        return []

    def is_deleted_counter_freed(self):
        add(self.store, "a")
        delete(self.store, "a")
        for _ in range(2):
            self.upkeep.collect_garbage()
        return self.store.delta({}).rows == []

    def is_old_window_freed(self):
        add(self.store, "a@1s", now=NOW - 100)
        self.upkeep.expire()
        return self.store.usage().windows == 0


# Deleted counters


def test_a_deleted_counter_is_freed_once_every_member_has_the_deletion():
    scene = Scene()
    scene.add_peer()
    assert scene.is_deleted_counter_freed()


@pytest.mark.parametrize("peer", [{"is_reachable": False}, {"has_joined": False}], ids=str)
def test_garbage_collection_waits_for_a_member_that_it_cannot_sync_with(peer):
    scene = Scene()
    scene.add_peer(**peer)
    assert not scene.is_deleted_counter_freed()


@pytest.mark.parametrize("trouble", ["late", "behind", "newcomer"])
def test_garbage_collection_waits_if_the_sync_goes_wrong(trouble):
    scene = Scene()
    scene.add_peer()

    def pull_from(peers, timeout_s):
        if trouble == "newcomer":
            scene.add_peer()
        if trouble != "behind":
            scene.pull_from(scene.peers.known(), timeout_s)
        return peers if trouble == "late" else []

    scene.upkeep.pull_from = pull_from
    assert not scene.is_deleted_counter_freed()


def test_garbage_collection_waits_even_on_a_node_that_is_full():
    """Or else a deleted counter that the absent member has incremented gets its amounts back."""
    scene = Scene(max_windows=1)
    scene.add_peer(is_reachable=False)
    assert not scene.is_deleted_counter_freed()


def test_a_deleted_name_leaves_the_cache_of_names():
    scene = Scene()
    scene.peers.has_joined = True
    add(scene.store, "only-in-this-test")
    delete(scene.store, "only-in-this-test")
    scene.upkeep.run()
    names = [each.text for each in gc.get_objects() if type(each) is Name]
    assert "only-in-this-test" not in names


def test_a_deleted_name_leaves_every_node_while_all_of_them_keep_counting(monkeypatch, request):
    monkeypatch.setattr("counter_server.UPKEEP_INTERVAL_S", 0.1)
    cluster = request.getfixturevalue("cluster")
    done = threading.Event()

    def keep_counting(node):
        with Client(node.address) as client:
            while not done.is_set():
                client.post("/increment/busy")
                client.post("/increment/churn")
                client.delete("/count/churn")

    def is_anywhere(name):
        return any(name in str(node.app.store.delta({}).rows) for node in cluster)

    for node in cluster:
        assert node.post("/increment/secret?acks=3").ok
    writers = [threading.Thread(target=keep_counting, args=[node]) for node in cluster]
    for writer in writers:
        writer.start()
    try:
        assert is_anywhere("secret")
        assert cluster[0].delete("/count/secret").ok
        wait_until(lambda: not is_anywhere("secret"))
    finally:
        done.set()
        for writer in writers:
            writer.join()


# Expiry


def test_an_old_window_is_freed_once_it_is_old_for_every_member():
    scene = Scene()
    scene.add_peer()
    assert scene.is_old_window_freed()


@pytest.mark.parametrize("has_left", [False, True])
@pytest.mark.parametrize("peer", [{"clock_at": NOW - 90}, {"keep": ["@1s=500"]}], ids=str)
def test_expiry_waits_for_the_slowest_clock_and_the_longest_policy(peer, has_left):
    scene = Scene(max_windows=1)
    scene.add_peer()
    member = scene.add_peer(**peer)
    scene.peers.merge([member._replace(has_left=has_left)])
    assert not scene.is_old_window_freed()


def test_the_policy_of_a_member_that_has_left_lapses_after_an_hour_unless_we_are_alone():
    scene = Scene()
    scene.peers.merge([new_member(keep=["@1s=4000"], has_left=True, silent_s=RESTART_S)])
    assert not scene.is_old_window_freed()
    scene.add_peer()
    assert scene.is_old_window_freed()


def test_a_peer_that_never_responds_does_not_end_the_wait_for_one_that_has_left():
    scene = Scene()
    scene.add_peer(is_reachable=False)
    left = scene.add_peer(keep=["@1s=4000"])
    scene.peers.merge([left._replace(has_left=True, silent_s=RESTART_S)])
    assert not scene.is_old_window_freed()


def test_a_peer_that_never_responds_does_not_confirm_a_jump_of_the_clock():
    """It may be this node's previous process, whose last heartbeat has arrived late."""
    scene = Scene()
    add(scene.store, "a@1d")
    scene.clock.time = lambda: NOW + 2 * YEAR
    scene.add_peer(is_reachable=False, clock_at=NOW + 2 * YEAR)
    scene.upkeep.expire()
    assert scene.store.usage().windows == 1


def test_the_policy_of_a_member_that_has_left_lapses_when_another_has_its_address():
    scene = Scene()
    successor = scene.add_peer()
    scene.peers.merge([new_member(successor.address, keep=["@1s=4000"], has_left=True)])
    assert scene.is_old_window_freed()


def test_the_clock_of_a_dead_member_is_taken_to_run_on():
    scene = Scene()
    scene.add_peer(is_reachable=False, clock_at=NOW - 90)
    scene.clock.now += 90
    assert scene.is_old_window_freed()


@pytest.mark.parametrize("heard, is_freed", [(0, False), (1, True)])
def test_expiry_needs_the_clocks_of_a_majority(heard, is_freed):
    scene = Scene()
    scene.add_peer(is_reachable=False, clock_at=None)
    for _ in range(heard):
        scene.add_peer()
    assert scene.is_old_window_freed() == is_freed


@pytest.mark.parametrize("max_windows, is_freed", [(100, False), (2, True)])
def test_a_minority_expires_windows_only_when_it_is_half_full(max_windows, is_freed):
    scene = Scene(max_windows=max_windows)
    for _ in range(2):
        scene.add_peer()
    scene.clock.now += 10
    scene.peers.drop_silent_peers()
    assert scene.is_old_window_freed() == is_freed


def test_a_partition_that_heals_in_the_middle_of_expiry_frees_nothing(monkeypatch):
    scene = Scene()
    scene.peers.renew_entry(missing_seeds=1)

    def heal(_time):
        scene.add_peer(keep=["@1s=500"])
        scene.peers.renew_entry(missing_seeds=0)

    monkeypatch.setattr(scene.store.collector, "set_cluster_time", heal)
    assert not scene.is_old_window_freed()


def test_a_member_that_returns_in_the_middle_of_expiry_keeps_its_say(monkeypatch):
    scene = Scene()
    scene.add_peer()
    old = scene.add_peer(keep=["@1s=500"])
    scene.peers.merge([old._replace(has_left=True)])
    add(scene.store, "a@1s", now=NOW - 100)
    list_known = scene.peers.known

    def return_after_the_list_is_read():
        known = list_known()
        scene.peers.merge([new_member(old.address, keep=old.keep)])
        monkeypatch.undo()
        return known

    monkeypatch.setattr(scene.peers, "known", return_after_the_list_is_read)
    scene.upkeep.expire()
    assert scene.store.usage().windows == 1


@pytest.mark.parametrize("limit, remaining", [(1, 0), (100, 1)], ids=["full", "not full"])
def test_only_a_node_full_of_keys_frees_them_without_a_grace_period(limit, remaining):
    scene = Scene(max_idempotency_keys=limit)
    scene.add_peer()
    add(scene.store, "a", now=NOW - 10, key=Key("digest", "request", ttl_s=1))
    scene.upkeep.expire()
    assert scene.store.usage().idempotency_keys == remaining


# The guarded time


@pytest.fixture
def clock():
    return ManualClock()


def test_a_jump_ahead_is_believed_only_after_an_hour(clock):
    guarded = GuardedClock(clock)
    clock.time = lambda: NOW + YEAR + clock.now
    assert guarded.read(peer_times=[]) == NOW
    clock.now = JUMP_GUARD_S - 1
    assert guarded.read(peer_times=[]) == NOW + clock.now
    clock.now = JUMP_GUARD_S
    assert guarded.read(peer_times=[]) == clock.time()


def test_a_second_jump_has_to_last_an_hour_of_its_own(clock):
    guarded = GuardedClock(clock)
    guarded.resume_from(saved_at=NOW - 60)  # even a minute of downtime is a jump
    guarded.read(peer_times=[])
    clock.now = JUMP_GUARD_S
    clock.time = lambda: NOW + YEAR
    assert guarded.read(peer_times=[]) == NOW - 60 + clock.now


def test_a_jump_ahead_is_believed_at_once_if_a_peer_shows_the_same_time(clock):
    guarded = GuardedClock(clock)
    clock.time = lambda: NOW + YEAR
    assert guarded.read(peer_times=[NOW + YEAR]) == NOW + YEAR


def test_a_jump_back_is_believed_at_once(clock):
    guarded = GuardedClock(clock)
    clock.time = lambda: NOW - YEAR
    assert guarded.read(peer_times=[]) == NOW - YEAR


def test_a_clock_that_is_ahead_at_boot_is_checked_against_the_data_file(clock):
    guarded = GuardedClock(clock)
    guarded.resume_from(saved_at=NOW - YEAR)
    assert guarded.read(peer_times=[]) == NOW - YEAR
