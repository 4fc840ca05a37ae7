"""A reset that its caller has long given up on is dropped, since it could undo a later one."""

import socket
import time

import pytest

from tests.helpers import DEADLINE_S, connect, wait_until

# Each of these changes the counter "stock" to 0. The values are the requests' bodies.
RESETS = {
    "POST /reset/stock": "",
    "DELETE /count/stock": "",
    "POST /increments?mode=set": '{"stock": 0}',
}

pytestmark = pytest.mark.usefixtures("clock")


@pytest.fixture(params=RESETS)
def reset(request):
    return request.param


def key_headers(age_s, key="k"):
    return f"Idempotency-Key: {key}\r\nIdempotency-Time: {time.time() - age_s}\r\n"


def format_request(request, headers):
    body = RESETS.get(request, "")
    headers += f"Host: localhost\r\nContent-Length: {len(body)}\r\n"
    return f"{request} HTTP/1.1\r\n{headers}\r\n{body}".encode()


def stock_up(node, stall):
    """Set the counter to 5 without stalling, and make the next write stall."""
    stall.may_end.set()
    node.post("/increment/stock?amount=5")
    stall.may_end.clear()
    stall.has_begun.clear()


def abandon(node, caller, stall, request):
    """Send a request, disconnect while the node stalls, and wait until the node has handled it."""
    responses_before = node.app.monitor.count_responses()
    caller.sendall(request)
    assert stall.has_begun.wait(DEADLINE_S)
    caller.close()
    stall.may_end.set()
    wait_until(lambda: node.app.monitor.count_responses() != responses_before)


def test_an_old_reset_is_dropped_if_its_caller_has_gone(node_and_caller, stall, reset, caplog):
    node, caller = node_and_caller
    stock_up(node, stall)
    abandon(node, caller, stall, format_request(reset, key_headers(age_s=1.6)))
    assert node.count("stock") == 5
    assert "dropped a write whose caller has gone" in caplog.text
    assert "stock" not in caplog.text, "a name in the log would outlast the counter's deletion"


@pytest.mark.parametrize("case", ["recent", "no time", "no key"])
def test_any_other_caller_may_disconnect_at_once(node_and_caller, stall, reset, case):
    headers = {"recent": key_headers(age_s=1.4), "no time": "Idempotency-Key: k\r\n", "no key": ""}
    node, caller = node_and_caller
    stock_up(node, stall)
    abandon(node, caller, stall, format_request(reset, headers[case]))
    assert node.count("stock") == 0


def test_an_old_reset_is_applied_if_its_caller_is_waiting(node_and_caller, reset):
    node, caller = node_and_caller
    node.post("/increment/stock?amount=5")
    caller.sendall(format_request(reset, key_headers(age_s=30)))
    assert caller.recv(12) == b"HTTP/1.1 200"
    assert node.count("stock") == 0


def test_old_resets_may_be_pipelined(node_and_caller):
    node, caller = node_and_caller
    requests = [format_request(f"POST /reset/{name}?to=7", key_headers(30, name)) for name in "ab"]
    caller.sendall(b"".join(requests))
    wait_until(lambda: node.count("a") == node.count("b") == 7)


def test_an_old_increment_counts_although_its_caller_has_gone(node_and_caller, stall):
    node, caller = node_and_caller
    stock_up(node, stall)
    abandon(node, caller, stall, format_request("POST /increment/stock", key_headers(age_s=30)))
    assert node.count("stock") == 6


def test_a_caller_that_has_only_half_closed_learns_of_the_drop(node, stall):
    with connect(node) as caller, caller.makefile("rb") as response:
        caller.sendall(format_request("POST /reset/stock", key_headers(age_s=30)))
        caller.shutdown(socket.SHUT_WR)
        stall.may_end.set()
        assert response.readline().startswith(b"HTTP/1.1 400")
        assert b"keep the connection open" in response.read()
