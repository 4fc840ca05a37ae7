"""Scenarios for routine operations: restoring a backup, restarting a node and stopping a cluster.

Each operation has its own trap. While one node loads a large backup, the empty nodes must not give
up on it and serve counts of 0. A standalone node should keep its writer id across restarts, so that
its counters do not gain a subtotal each time, but only if no write id can be issued twice as a
result. And a stopping node should warn if its counts may exist nowhere else, but not just because a
peer is dead.
"""

import shutil
from unittest import mock

import pytest

from counter.errors import PeerLoading

# Restoring


def start_loading(network, address):
    """Start a node that tells every peer that it is still loading its data file."""
    network.start(address).handle_peer = mock.Mock(side_effect=PeerLoading("loading"))


@pytest.mark.parametrize("network", range(5), indirect=True)
@pytest.mark.parametrize("seed_of_third", ["h1:1", "h2:1"])
def test_empty_nodes_are_not_ready_while_a_backup_is_loading(network, seed_of_third):
    start_loading(network, "h1:1")
    empty = [network.start("h2:1", ["h1:1"]), network.start("h3:1", [seed_of_third])]
    network.run(60)
    assert not any(node.has_joined() for node in empty)

    # A node with counts takes the loading node's place, as if the loading had finished.
    network.kill("h1:1")
    network.start("h1:1").increment(amount=42)
    for node in empty:
        network.wait_until(node.has_joined, step_s=0.01)
        assert node.count() == 42


def test_nodes_stop_waiting_for_a_seed_that_dies_while_loading(network):
    start_loading(network, "h1:1")
    for address in ("h2:1", "h3:1"):
        network.start(address, ["h1:1", "h2:1", "h3:1"])
    network.run(30)
    network.kill("h1:1")
    network.wait_until(network.is_healthy, timeout_s=20)


def test_empty_nodes_that_gave_up_on_a_seed_fail_fresh_reads_until_it_responds(network):
    """h2 and h3 agree with each other, but the missing seed may have all the counts."""
    for address in ("h2:1", "h3:1"):
        network.start(address, ["h1:1", "h2:1", "h3:1"])
    network.run(30)
    for node in network.alive():
        assert "correct --peers" in node.request("GET /count/a?fresh=true").body["detail"]

    network.start("h1:1").increment(amount=42)
    network.run(5)
    assert node.request("GET /count/a?fresh=true").body["count"] == 42


# Restarting a standalone node


def count_once(network, file, seeds=()):
    """Start a node with a file, increment a counter, stop the node, and return the write's id."""
    node = network.start("h1:1", seeds, file=file)
    network.wait_until(node.has_joined, timeout_s=20)
    write_id = node.increment()
    network.shut_down("h1:1")
    return write_id


def test_restarts_of_a_standalone_node_add_no_rows(network):
    """The five writes have different ids, but share one writer id and therefore one subtotal."""
    file = network.new_path()
    assert len({count_once(network, file) for _ in range(5)}) == 5
    node = network.start("h1:1", file=file)
    assert (node.count(), node.store.usage().windows) == (5, 1)


@pytest.mark.parametrize("destination", ["original", "elsewhere"])
def test_a_restored_folder_never_reuses_an_id(network, tmp_path, destination):
    """The copy predates the second write, so keeping its writer id would repeat a write id."""
    (tmp_path / "original").mkdir()
    count_once(network, tmp_path / "original/data")
    shutil.copytree(tmp_path / "original", tmp_path / "saved")
    later = count_once(network, tmp_path / "original/data")

    shutil.copytree(tmp_path / "saved", tmp_path / destination, dirs_exist_ok=True)
    assert count_once(network, tmp_path / destination / "data").writer != later.writer


def test_a_standalone_node_that_crashed_before_saving_never_reuses_an_id(network):
    """A client has the id of the lost write, but the data file does not know that it was issued."""
    file = network.new_path()
    count_once(network, file)
    node = network.start("h1:1", file=file)
    network.wait_until(node.has_joined)
    unsaved = node.increment()
    network.kill("h1:1")
    assert count_once(network, node.release_file()).writer != unsaved.writer


@pytest.mark.parametrize("seed", ["h2:1", "absent:1"])
def test_a_standalone_node_that_is_given_a_seed_takes_a_new_writer_id(network, seed):
    """The seed may have started from a clone of the same disk, and be using the old writer id."""
    file = network.new_path()
    earlier = count_once(network, file)
    network.start("h2:1")
    assert count_once(network, file, seeds=[seed]).writer != earlier.writer


# Stopping


@pytest.mark.parametrize("network", range(5), indirect=True)
@pytest.mark.parametrize("gap_s", [0, 2])
def test_nodes_with_files_stop_quietly_while_a_peer_is_dead(network, disks, trio, caplog, gap_s):
    for node in trio:
        node.increment()
    network.kill("h3:1")
    network.run(10)
    for node in trio[:2]:
        node.stop()
        network.run(gap_s)
    network.wait_until(lambda: not network.alive(), timeout_s=2)
    assert "stopping before" not in caplog.text


def test_a_node_that_is_cut_off_warns_although_it_has_a_file(network, disks, trio, caplog):
    """An operator who is retiring the node must not throw the file away."""
    network.partition(["h1:1"])
    trio[0].increment()
    network.run(10)
    network.shut_down("h1:1")
    assert "stopping before" in caplog.text
    assert "keep this node's data file" in caplog.text
