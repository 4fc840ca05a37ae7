"""A node says when it rejects writes because of a limit."""

import pytest

from counter.monitoring.limit_warnings import RECENT_S, LimitWarning, LimitWarnings
from tests.helpers import connect, get_problem, wait_until, write_private


def list_options(node, **arguments):
    warnings = node.get("/peers", **arguments).json()["self"]["limit_warnings"]
    return [warning["option"] for warning in warnings]


@pytest.mark.parametrize("limit", ["max_counters", "max_windows", "max_idempotency_keys"])
def test_rejected_write_is_reported_and_logged_once(start_node, caplog, limit):
    node = start_node(**{limit: 2})
    option = f"--{limit}".replace("_", "-")
    for name in "abcd":
        assert list_options(node) == ([option] if name == "d" else [])
        node.post(f"/increment/{name}@1d", headers={"Idempotency-Key": name})
    [line] = [line for line in caplog.messages if line.startswith("rejecting writes")]
    assert f"option={option} " in line


def test_flood_is_reported_although_half_of_the_limit_is_free(start_node, tmp_path):
    tokens = write_private(tmp_path / "tokens", "read owner\ncount - views/\n")
    node = start_node(token_file=tokens, max_counters=2)
    assert [node.post(f"/increment/views/{page}").status_code for page in "ab"] == [200, 507]
    assert list_options(node, headers={"Authorization": "Bearer owner"}) == ["--max-counters"]


def test_write_without_a_free_connection_is_reported(start_node):
    node = start_node(max_connections=2)
    with connect(node) as first, connect(node) as second:
        for watcher in (first, second):
            watcher.sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert watcher.recv(99)
        node.close()  # or the node would keep serving this client's idle connection
        assert get_problem(node.post("/increment")) == (503, "connections-full")
    wait_until(lambda: node.get("/peers").ok)
    assert list_options(node) == ["--max-connections"]


def test_bound_set_by_a_client_is_not_a_limit_of_the_node(node):
    assert node.post("/increment?max=0").status_code == 409
    assert list_options(node) == []


def test_warning_ends_when_the_rejections_do():
    now = 0
    warnings = LimitWarnings(lambda: now)
    warning = LimitWarning("--max-counters", "full")
    warnings.record(warning)
    now = RECENT_S - 1
    assert warnings.recent() == [warning]
    now = RECENT_S + 1
    assert warnings.recent() == []
