"""A node frees keys, windows and deleted counters only when no other member can need them."""

from dataclasses import replace

import pytest

from tests.simulation.network import EPOCH_S

TTL_S = 60
FREED_WITHIN_S = 90  # after something has expired, on a healthy cluster


@pytest.fixture(autouse=True)
def short_lifetimes(network):
    network.config = replace(network.config, idempotency_window=TTL_S, keep=["@1m=1"])


def count_keys(network):
    return [node.store.usage().idempotency_keys for node in network.alive()]


def count_rows(network):
    return [len(node.store.delta({}).rows) for node in network.alive()]


def test_a_retry_across_a_partition_counts_once_although_its_key_has_expired(network, trio):
    network.partition(["h1:1"])
    for node in trio[:2]:
        assert node.request("POST /increment/a", key="order-1").body["count"] == 1
    network.run(5 * TTL_S)
    network.heal()
    network.wait_until(network.is_healthy)
    assert [node.count() for node in trio] == [1, 1, 1]
    network.wait_until(lambda: count_keys(network) == [0, 0, 0], FREED_WITHIN_S, step_s=1)


def test_records_expire_although_the_peers_are_always_a_little_ahead(network, trio):
    network.delay_s = 0.1
    trio[0].request("POST /increment/a", key="order-1")
    for _ in range(4 * (TTL_S + FREED_WITHIN_S)):
        for node in trio:
            node.increment()
        network.run(0.25)
    assert count_keys(network) == [0, 0, 0]


def test_a_dead_peer_does_not_make_the_others_run_out_of_keys(network):
    network.config = replace(network.config, max_idempotency_keys=20)
    node = network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.run(3)
    network.kill("h2:1")
    for number in range(40):
        assert node.request("POST /increment", key=f"order-{number}").status == 200
        network.run(10)


def test_keys_stay_within_the_limit_although_one_clock_is_a_day_behind(network):
    network.config = replace(network.config, max_idempotency_keys=20)
    writer, *_ = [network.start(f"h{number}:1", ["h1:1"]) for number in (1, 2, 3)]
    network.run(3)
    network.clock_errors["h3:1"] = -86_400
    for number in range(40):
        assert writer.request("POST /increment", key=f"order-{number}").status == 200
        network.run(10)
    assert max(count_keys(network)) <= 20


def test_windows_are_kept_while_any_member_keeps_them(network):
    short = network.start("h1:1")
    network.start("h2:1", ["h1:1"], keep=["@1m=5"])
    short.increment("visits@1m")
    network.run(6 * 60)
    assert [node.count("visits@1m", EPOCH_S) for node in network.alive()] == [1, 1]
    network.run(FREED_WITHIN_S)
    assert [node.count("visits@1m", EPOCH_S) for node in network.alive()] == [0, 0]


def test_a_deleted_counter_leaves_no_rows_within_a_minute(network, trio):
    for node in trio:
        node.increment()
    network.wait_until(network.counts_agree)
    trio[0].request("DELETE /count/a")
    network.wait_until(lambda: count_rows(network) == [0, 0, 0], timeout_s=60, step_s=1)


def test_a_deletion_during_a_partition_erases_only_what_its_node_had_seen(network, trio):
    trio[0].increment(amount=5)
    network.wait_until(network.counts_agree)
    network.partition(["h1:1"])
    trio[1].request("DELETE /count/a")
    trio[0].increment(amount=2)
    network.run(120)
    network.heal()
    network.wait_until(network.is_healthy)
    assert [node.count() for node in trio] == [2, 2, 2]


def test_an_old_data_file_does_not_bring_back_a_deleted_counter(network, disks, trio):
    trio[0].increment()
    network.run(3)
    old_file = trio[0].back_up()
    trio[1].request("DELETE /count/a")
    network.wait_until(lambda: count_rows(network) == [0, 0, 0], timeout_s=60, step_s=1)
    network.kill("h1:1")
    network.start("h1:1", ["h2:1"], file=old_file)
    network.wait_until(network.is_healthy)
    assert [node.count() for node in network.alive()] == [0, 0, 0]


# A node with the wrong --keep


LONG_KEEP = ["@1m=60"]


def read_first_minute(node):
    return node.request(f"GET /count/visits@1m?at={EPOCH_S:.0f}").body.get("count")


@pytest.mark.parametrize("is_a_copy", [False, True])
def test_a_stray_node_cannot_make_the_others_hide_or_delete_windows(
    network, disks, is_a_copy, caplog
):
    nodes = [network.start(address, ["h1:1"], keep=LONG_KEEP) for address in ("h1:1", "h2:1")]
    nodes[0].increment("visits@1m", 7)
    network.run(3)
    stray = network.start("h3:1", file=nodes[0].back_up() if is_a_copy else None)
    stray.increment_many({"visits@1m": 1, "test": 1})
    stray.request("DELETE /count/test")  # so that it has purged a tombstone, and sends all rows
    network.run(2 * 60 + FREED_WITHIN_S)
    assert stray.count("visits@1m", EPOCH_S) == 0
    network.shut_down("h3:1")
    network.start("h3:1", ["h1:1"], file=stray.release_file())
    network.run(FREED_WITHIN_S)
    assert [read_first_minute(node) for node in nodes] == [7, 7]
    assert "one node has deleted windows of visits@1m that the other keeps" in caplog.text


def test_a_node_that_has_expired_windows_on_its_own_joins_nodes_with_the_same_keep(network, disks):
    for address in "h1:1", "h2:1":
        network.start(address).increment_many({"visits@1m": 1, "a": 1})
    network.run(2 * 60 + FREED_WITHIN_S)
    network.start("h3:1", ["h1:1", "h2:1"])
    network.wait_until(network.is_healthy)
    assert [node.count() for node in network.alive()] == [2, 2, 2]


def test_a_short_keep_deletes_nothing_while_the_other_node_restarts(network, disks):
    long = network.start("h1:1", keep=LONG_KEEP)
    network.start("h2:1", ["h1:1"])
    long.increment("visits@1m", 7)
    network.run(3)
    network.shut_down("h1:1")
    network.run(10 * 60)
    restarted = network.start("h1:1", ["h2:1"], keep=LONG_KEEP)
    network.wait_until(network.is_healthy)
    assert read_first_minute(restarted) == 7


def test_windows_expire_while_a_member_is_dead(network, trio):
    trio[0].increment("visits@1m")
    network.kill("h3:1")
    network.run(2 * 60 + FREED_WITHIN_S)
    assert trio[0].count("visits@1m", EPOCH_S) == 0
