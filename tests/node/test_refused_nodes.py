"""A node that its seeds refuse for a wrong option, and what happens once that is corrected."""

import pytest

from counter.backup import restoring
from counter.config import Config
from counter.errors import ConfigError
from counter.node.joining import JoinState
from tests.helpers import UNREACHABLE, get_problem, run_node, wait_until

MISTAKES = [{"time_zone": "Asia/Tokyo"}, {"cluster": "mistyped"}]


@pytest.fixture
def data(tmp_path):
    return str(tmp_path / "data")


def wait_for_state(node, state):
    wait_until(lambda: node.app.joiner.state is state)


def count_while_refused(seed, data, mistake):
    """Add 9 orders at a node that its seed refuses, and stop that node."""
    with run_node(peers=[seed.address], data=data, **mistake) as refused:
        wait_for_state(refused, JoinState.REFUSED)
        assert refused.post("/increment/orders?amount=9&durable=true").status_code == 200


@pytest.fixture(autouse=True)
def no_hold(monkeypatch):
    """Answer at once, instead of first waiting for the node to join."""
    monkeypatch.setattr("counter.api.readiness.HOLD_S", 0.0)


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_corrected_node_joins_with_its_counts(node, start_node, data, mistake):
    count_while_refused(node, data, mistake)
    start_node(peers=[node.address], data=data)
    wait_until(lambda: node.count("orders") == 9)


@pytest.mark.parametrize("mistake", MISTAKES)
def test_options_that_a_peer_has_accepted_are_binding(node, data, mistake):
    count_while_refused(node, data, mistake)
    with run_node(peers=[node.address], data=data) as corrected:
        wait_for_state(corrected, JoinState.READY)

    with pytest.raises(ConfigError, match="written with --cluster counter --time-zone UTC"):
        count_while_refused(node, data, mistake)


def count_while_the_seed_is_down(data, **options):
    """Add 1 order at a node that becomes ready without a peer, and stop that node."""
    with run_node(peers=[UNREACHABLE], join_timeout=0, data=data, **options) as alone:
        wait_until(lambda: alone.app.cluster.has_joined)
        assert alone.post("/increment/orders?durable=true").status_code == 200


@pytest.mark.parametrize("starts", [1, 2])
@pytest.mark.parametrize("mistake", MISTAKES)
def test_changed_options_that_no_peer_has_accepted_are_not_binding(
    node, start_node, data, mistake, starts
):
    """A supervisor may start the node again with the second mistake, which is then no change."""
    count_while_refused(node, data, {"cluster": "first"})
    for _ in range(starts):
        count_while_the_seed_is_down(data, **mistake)

    start_node(peers=[node.address], data=data)
    wait_until(lambda: node.count("orders") == 9 + starts)


@pytest.mark.parametrize("options", MISTAKES)
def test_a_file_records_changed_options_before_a_peer_has_accepted_them(
    node, start_node, data, tmp_path, options
):
    count_while_refused(node, data, {"cluster": "first"})
    count_while_the_seed_is_down(data, **options)

    restoring.check_restore(Config(data=str(tmp_path / "other"), **options), data)
    assert start_node(data=data, **options).count("orders") == 10


def test_the_options_of_a_node_that_has_been_ready_are_binding(node, start_node, data):
    with run_node(data=data, cluster="staging") as standalone:
        wait_until(lambda: standalone.app.cluster.has_joined)
    with pytest.raises(ConfigError, match="written with --cluster staging"):
        start_node(peers=[node.address], data=data)


def test_restore_checks_the_options_of_a_refused_nodes_file(node, data, tmp_path):
    count_while_refused(node, data, {"cluster": "mistyped"})
    config = Config(peers=[node.address], data=str(tmp_path / "other"))
    with pytest.raises(ConfigError, match="written with --cluster mistyped"):
        restoring.check_restore(config, data)


@pytest.mark.parametrize(
    "path, body",
    [
        ("/increment/orders", None),
        ("/increments", {"orders": 1}),
        ("/events", {"events": [{"idempotency_key": "a", "amounts": {"orders": 1}}]}),
    ],
)
def test_a_refused_node_takes_no_write_that_needs_a_second_copy(node, start_node, path, body):
    refused = start_node(peers=[node.address], cluster="mistyped")
    wait_for_state(refused, JoinState.REFUSED)

    response = refused.post(f"{path}?acks=2", json=body)
    assert get_problem(response) == (503, "not-ready")
    assert "the nodes differ in --cluster" in response.json()["detail"]
    assert refused.count("orders") == 0

    assert refused.post(f"{path}?acks=1", json=body).status_code == 200
    assert refused.count("orders") == 1
