"""Responses that lack a field, as those of an old node or a proxy may."""

from unittest.mock import Mock

import pytest
from scripted_node import INCREMENT_ID, response

ONLY_ID = response(200, {"id": INCREMENT_ID})
LISTING = response(200, {"counts": {"x": 1}, "next": None})
PERMISSIONS = response(200, {"read": [""], "write": [""]})
OLD_VIEW = response(200, {"self": {"data": None}, "peers": [{"reachable": True}]})


@pytest.mark.parametrize(
    "command",
    [
        "get x",
        "get x --at today",
        "ls",
        "top",
        "sum",
        "history x@1d",
        "export",
        "status",
    ],
)
def test_a_read_says_that_no_node_has_responded(run, scripted_node, one_round, command):
    status, output, errors = run(*command.split(), "--servers", scripted_node(ONLY_ID))
    assert (status, "not from a node" in output + errors) == (69, True)


def test_a_read_at_an_old_node_ends_with_one_line(run, scripted_node):
    status, output, errors = run("status", "--servers", scripted_node(OLD_VIEW))
    (line,) = errors.splitlines()
    assert (status, output, "a response lacks the field" in line) == (69, "", True)


def test_the_check_for_a_split_cluster_skips_a_proxys_response(run, scripted_node, shared_node):
    servers = f"{scripted_node(ONLY_ID)},{shared_node}"
    status, output, _ = run("get", "never-written", "--fresh", "--servers", servers)
    assert (status, output) == (0, "0\n")


@pytest.mark.parametrize(
    "command, actions, advice",
    [
        (["incr", "x"], [ONLY_ID], "with --key"),
        (["batch", '{"x": 1}'], [ONLY_ID], "with --key"),
        (["delete", "--prefix", "x", "--yes"], [LISTING, ONLY_ID], "run the same command again"),
    ],
)
def test_a_write_may_have_counted(run, scripted_node, one_round, command, actions, advice):
    status, _, errors = run(*command, "--servers", scripted_node(*actions))
    assert (status, "not from a node" in errors, advice in errors) == (75, True, True)


def test_a_move_does_not_skip_a_check_for_which_a_field_is_missing(run, scripted_node):
    node = scripted_node(ONLY_ID, PERMISSIONS, OLD_VIEW)
    status, _, errors = run("move", "a", "b", "--servers", node)
    assert (status, "'same_keep'" in errors, "nothing was moved" in errors) == (69, True, True)


def test_a_bug_is_not_blamed_on_the_node(run, monkeypatch):
    monkeypatch.setattr("counter_client.cli.reads.print_count", Mock(side_effect=KeyError("count")))
    with pytest.raises(KeyError):
        run("get", "x")
