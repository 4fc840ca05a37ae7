"""The subcommands behind a gateway that answers with a 200 or a 429 of its own."""

import itertools

import pytest
from counter_client.transport.messages import Response
from counter_client.transport.node import Node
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


def test_an_import_finishes_although_every_other_request_gets_429(
    run, counters, monkeypatch, tmp_path
):
    exchange, is_refused = Node._exchange, itertools.cycle([True, False])

    def throttle(*arguments):
        return Response(429, "Too Many Requests", {}) if next(is_refused) else exchange(*arguments)

    monkeypatch.setattr(Node, "_exchange", throttle)
    path = tmp_path / "counts.csv"
    path.write_text("name,count\n" + "".join(f"throttled/{n},1\n" for n in range(2500)))
    assert run("import", path).status == 0
    assert counters.sum("throttled/").total == 2500


def test_a_bulk_command_says_how_to_wait_for_longer(run, scripted_node):
    gateway = scripted_node(response(429, content_type="text/html", Retry_After=90))
    status, _, errors = run("delete", "--prefix", "x", "--yes", "--servers", gateway)
    assert (status, "raise --timeout well above 90" in errors) == (1, True)
