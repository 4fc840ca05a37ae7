"""The subcommands behind a gateway that answers with a 200 of its own."""

import pytest
from scripted_node import INCREMENT_ID, response

ONLY_ID = response(200, {"id": INCREMENT_ID})
LISTING = response(200, {"counts": {"x": 1}, "next": None})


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
