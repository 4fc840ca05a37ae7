"""A missing or mistyped --keep option deletes no history. Shortening it takes --confirm-keep.

Each node saves its retention rules in its data file, and a new node learns them from its peers; see
counter/node/keep_rules.py. In most of these tests, a node has counted 7 visits four hours ago under
`--keep @1m=600`. The default of 60 minutes, or a typo such as @1m=6, would delete that window.
"""

import pytest

from counter.errors import ConfigError
from counter.model.retention import MAX_KEEP_RULES
from tests.scenarios.expiry import read_first_minute, restart
from tests.simulation.network import EPOCH_S

LONG_KEEP = ["@1m=600"]
HOUR_S = 3600


@pytest.fixture
def founder(network):
    """Return the first node. It has a data file, and has counted 7 visits four hours ago."""
    network.has_disks = True
    network.min_pause_s = 20
    node = network.start("h1:1", keep=LONG_KEEP)
    node.increment("visits@1m", 7)
    network.run(4 * HOUR_S)
    node.request("POST /increment?durable=true")
    return node


def test_a_start_without_keep_deletes_nothing(network, founder):
    node = founder
    for _ in range(2):
        node = restart(network, node)
        network.run(2 * HOUR_S)
    assert read_first_minute(node) == 7


def test_a_node_that_starts_from_a_backup_inherits_its_rules(network, founder):
    node = network.start("h2:1", file=founder.back_up())
    network.run(2 * HOUR_S)
    assert read_first_minute(node) == 7


def test_a_rule_for_other_counters_leaves_the_remembered_rule_in_force(network, founder):
    node = restart(network, founder, keep=["other/@1m=1", "@1d=1"])
    network.run(2 * HOUR_S)
    assert read_first_minute(node) == 7


@pytest.mark.parametrize("typo", ["@1m=6", "@60s=6", "visits@1m=6"])
def test_a_mistyped_rule_deletes_nothing_however_often_the_node_restarts(network, founder, typo):
    node = founder
    for _ in range(2):
        node = restart(network, node, keep=[typo], confirm_keep=LONG_KEEP)
        network.run(HOUR_S)
    assert read_first_minute(node) == 7


def test_a_shorter_rule_warns_of_what_it_would_delete_and_applies_once_confirmed(
    network, founder, caplog
):
    node = restart(network, founder, keep=["@1m=10"])
    for message in caplog.text, node.request("GET /peers").body["self"]["problems"][-1]:
        assert "any windows before 2025-12-16T03:50:00Z from visits@1m" in message
        assert "--confirm-keep @1m=10" in message

    node = restart(network, node, keep=["@1m=10"], confirm_keep=["@1m=10"])
    network.run(2 * HOUR_S)
    assert node.count("visits@1m", EPOCH_S) == 0

    # The node remembers the rule, so later starts need no confirmation.
    node = restart(network, node, keep=["@1m=10"])
    network.wait_until(node.has_joined)
    assert node.request("GET /peers").body["self"]["problems"] == []


def test_a_mistyped_rule_on_every_new_node_deletes_nothing(network, founder):
    network.has_disks = False
    nodes = [network.start(address, ["h1:1"], keep=["@1m=6"]) for address in ("h2:1", "h3:1")]
    network.wait_until(network.is_healthy, timeout_s=99)
    network.shut_down(founder.address)
    network.run(2 * HOUR_S)
    assert [read_first_minute(node) for node in nodes] == [7, 7]


def test_new_nodes_without_the_option_keep_the_windows_after_the_first_has_left(network, founder):
    network.has_disks = False
    nodes = [network.start(address, ["h1:1"]) for address in ("h2:1", "h3:1")]
    network.wait_until(network.is_healthy, timeout_s=99)
    network.shut_down(founder.address)
    network.run(2 * HOUR_S)
    assert [read_first_minute(node) for node in nodes] == [7, 7]


def test_a_confirmed_shorter_rule_does_not_spread_to_other_nodes(network):
    node = network.start("h1:1")
    network.start("h2:1", ["h1:1"], keep=["@1m=1"], confirm_keep=["@1m=1"])
    node.increment("visits@1m", 7)
    network.run(5 * 60)
    assert read_first_minute(node) == 7


def test_a_rule_that_was_overridden_needs_a_confirmation_too(network, founder):
    """The later of two rules applies, so @1m=6 was never in force, although it was confirmed."""
    node = restart(network, founder, keep=["@1m=6", *LONG_KEEP], confirm_keep=["@1m=6"])
    node = restart(network, node, keep=["@1m=6"])
    network.run(HOUR_S)
    assert read_first_minute(node) == 7


def test_new_rules_may_push_out_only_a_rule_that_protects_nothing(network, founder):
    rules = [f"tenant{number}/@1d=30" for number in range(MAX_KEEP_RULES)]
    node = restart(network, founder, keep=rules[:-1])
    node = restart(network, node, keep=[*LONG_KEEP, rules[-1]])
    network.run(HOUR_S)
    assert read_first_minute(node) == 7

    with pytest.raises(ConfigError, match="would forget the one for visits@1m"):
        restart(network, node, keep=rules, confirm_keep=rules)
