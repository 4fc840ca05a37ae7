"""Routing, methods and error responses."""

from unittest.mock import Mock

import pytest

from tests.helpers import connect, get_problem, write_private

# Columns: method, request target, expected status, expected part of the error's detail.
INVALID_REQUESTS = """
GET /conut                        404  no such path; POST /increment[/NAME]
POST /increment/a%2F..%2Fb        400  no path segment that is . or ..
GET /count?first=1                400  unknown query parameter first; supported: at, last
GET /healthz?verbose              400  unknown query parameter verbose; supported: none
GET /counts?limit=1&limit=2       400  the query parameter limit was sent more than once
GET /counts?prefix=%ff            400  malformed percent-encoding
GET /counts?prefix=%0a            400  no control characters
GET /counts?start=                400  a counter name must be 1 to
GET /counts?limit=0               400  limit must be an integer from 1 to 1000
GET /counts?order=size            400  order must be one of name, value
GET /counts?order=value&start=a   400  start requires order=name
GET /count?after=4711             400  an increment id must be
GET /count/a@1h:3?last=5          400  use last=4 or less
GET /count/a@1h?last=0            400  last must be an integer from 1 to 1001
GET /count/a?last=1               400  requires a windowed counter, such as a@1d
GET /count?fresh=1                400  fresh must be one of false, true, active
GET /count?timeout=1              400  timeout requires after or fresh
GET /count?fresh=true&timeout=61  400  timeout must be a number of seconds from 0 to 60
POST /increment?timeout=1         400  timeout requires acks or durable
POST /increment?acks=0            400  acks must be an integer from 1
POST /increment?amount=0          400  an amount of 0 requires min
POST /increment?amount=1.5        400  is not an integer from
POST /increment/user@home         400  @ is reserved for time windows
POST /increment/a%00b             400  no control characters
POST /count                       405  this path allows GET, DELETE, HEAD, OPTIONS
GET /increment                    405  POST /increment[/NAME] adds to a counter
POST /internal/push               401  invalid signature
"""


def split_row(row):
    method, path, status, detail = row.split(maxsplit=3)
    return method, path, int(status), detail


@pytest.mark.parametrize("row", INVALID_REQUESTS.strip().splitlines())
def test_error_says_what_to_send_instead(node, row):
    """Errors are problem documents (RFC 9457)."""
    method, path, status, detail = split_row(row)
    response = node.request(method, path)
    problem = response.json()
    assert response.headers["Content-Type"] == "application/problem+json"
    assert response.status_code == problem["status"] == status
    assert problem["title"] == response.reason
    assert detail in problem["detail"]
    assert node.get("/counts").json()["counts"] == {}


def test_allow_header_lists_the_methods(node):
    response = node.options("/count/visits")
    assert response.status_code == 204
    assert response.headers["Allow"] == "GET, DELETE, HEAD, OPTIONS"
    assert node.put("/increment").headers["Allow"] == "POST, OPTIONS"


@pytest.mark.parametrize("path", ["/count", "/counts", "/healthz", "/openapi.json", "/", "/x"])
def test_head_matches_get(node, path):
    head = node.head(path)
    get = node.get(path)
    assert head.status_code == get.status_code
    assert head.headers["Content-Length"] == str(len(get.content))


@pytest.mark.parametrize("size, status", [(2**16, 200), (2**16 + 1, 413)])
def test_body_is_limited_to_64_kib(node, size, status):
    body = b'{"amount": 1}'.ljust(size)
    assert node.post("/increment", data=body).status_code == status


@pytest.mark.parametrize(
    "line, header, status",
    [
        ("POST /nothing", "Authorization: Bearer secret", 404),
        ("POST xincrement/a", "Authorization: Bearer secret", 404),
        ("PUT /increment", "Authorization: Bearer secret", 405),
        ("POST /increment?a=1", "Authorization: Bearer secret", 400),
        ("POST /increment", "Authorization: Bearer secret", 413),
        ("POST /increment", "Authorization: Bearer other", 401),
        ("POST /increment", "Origin: http://example.org", 403),
        ("POST http://example.org/increment", "Authorization: Bearer secret", 421),
        ("POST /internal/push", "X: y", 401),
        ("POST /internal/push", "Counter-Signature: 0", 401),
    ],
)
def test_request_is_rejected_before_its_body_is_read(start_node, tmp_path, line, header, status):
    node = start_node(
        token_file=write_private(tmp_path / "tokens", "write secret"),
        secret_file=write_private(tmp_path / "secret", "s" * 32),
    )
    head = [f"{line} HTTP/1.1", "Host: localhost", header, "Content-Length: 2000000"]
    head += ["Expect: 100-continue", "", ""]
    with connect(node) as client:
        client.sendall("\r\n".join(head).encode())
        response = client.recv(9999).decode()
    assert response.startswith(f"HTTP/1.1 {status} ")
    assert "\r\nConnection: close\r\n" in response


def test_peers_and_health_checks_are_served_when_clients_take_all_connections(start_node):
    node = start_node(max_connections=2)
    watchers = [connect(node) for _ in range(2)]
    for watcher in watchers:
        watcher.sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert watcher.recv(99)
    node.close()  # The server would make room by evicting this client's idle connection.
    assert get_problem(node.get("/count")) == (503, "connections-full")
    assert node.get("/healthz").ok
    peer = start_node(peers=(node.address,))
    assert peer.post("/increment?acks=2").json()["acks"] == 2
    for watcher in watchers:
        watcher.close()


@pytest.mark.parametrize("path", ["/count", "/counts", "/no-such-path"])
def test_responses_are_not_cacheable(node, path):
    assert node.get(path).headers["Cache-Control"] == "no-store"


def test_request_meant_for_another_node_is_not_counted(node):
    own_id = node.get("/peers").json()["self"]["id"]
    assert node.post("/increment", headers={"Counter-Node": "other"}).status_code == 503
    assert node.post("/increment", headers={"Counter-Node": own_id}).json()["count"] == 1


def test_a_bug_in_a_handler_is_logged_and_returns_500(node, monkeypatch):
    log = Mock()
    monkeypatch.setattr("counter.api.errors.log", log)
    monkeypatch.setattr(node.app.store, "value", Mock(side_effect=KeyError))
    assert node.get("/count").status_code == 500
    log.error.assert_called_once()
    assert node.post("/increment").ok
