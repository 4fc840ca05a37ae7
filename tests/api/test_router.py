"""Routing, methods and error responses."""

import gc
import io
import weakref
from email.utils import parsedate_to_datetime
from unittest.mock import Mock

import pytest

from counter.api.router import handle_peer
from counter.errors import Rejected
from counter.http.exchange import HttpRequest
from tests.helpers import connect, get_problem, wait_until

# Columns: method, request target, expected status, expected part of the error's detail.
INVALID_REQUESTS = """
GET /conut                        404  no such path; POST /increment[/NAME]
POST /increment/a%2F..%2Fb        400  no path segment that is . or ..
GET /count?first=1                400  unknown parameter 'first'; this request takes at, last
GET /time?verbose                 400  unknown parameter 'verbose'; this request takes none
GET /counts?limit=1&limit=2       400  limit is given twice
GET /counts?prefix=%ff            400  not percent-encoded UTF-8
GET /counts?limit=0               400  limit must be an integer from 1 to 1000
GET /counts?order=size            400  order must be name or value
GET /counts?order=value&start=a   400  `start` requires order=name
GET /count?after=4711             400  `after` must be the ids of increments
GET /count/a@1h?last=170          400  windows of 1h are kept only since
GET /count/a@1h?last=0            400  last must be an integer from 1 to 4001
GET /count/a?last=1               400  requires a windowed counter, such as a@1d
GET /count?fresh=1                400  fresh must be false or true or active
GET /count?timeout=1              400  timeout requires after or fresh
GET /count?fresh=true&timeout=61  400  timeout must be 0 to 60 seconds
POST /increment?timeout=1         400  timeout requires acks or durable
POST /increment?acks=0            400  acks must be an integer from 1
POST /increment?amount=1.5        400  amount must be an integer from
POST /increment?min=2&max=1       400  min is greater than max
POST /increment/a@1d:unique       400  as in member=alice
POST /increment/a?member=alice    400  to count distinct members, use a name like
POST /increment/                  400  a counter name must be 1 to
POST /increment/user@home         400  @ is reserved for time windows
POST /increment/a%00b             400  no control characters
POST /count                       405  this path takes DELETE, GET, HEAD
GET /increment                    405  this path takes POST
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


def test_a_read_refuses_parameters_in_its_body(node):
    response = node.get("/sum", data={"prefix": "acme/"})
    assert response.status_code == 400
    assert "put the parameters in the URL" in response.json()["detail"]
    assert node.get("/sum", json={}).ok
    assert node.get("/healthz", data="ping").ok


def test_allow_header_lists_the_methods(node):
    response = node.options("/count/visits")
    assert response.status_code == 204
    assert response.headers["Allow"] == "DELETE, GET, HEAD"
    assert node.put("/increment").headers["Allow"] == "POST"


@pytest.mark.parametrize("path", ["/count", "/counts", "/healthz", "/openapi.json", "/", "/x"])
def test_head_matches_get(node, path):
    head = node.head(path)
    get = node.get(path)
    assert head.status_code == get.status_code
    assert head.headers["Content-Length"] == str(len(get.content))


@pytest.mark.parametrize("size, status", [(64 * 1024, 200), (64 * 1024 + 1, 413)])
def test_body_is_limited_to_64_kib(node, size, status):
    body = b'{"amount": 1}'.ljust(size)
    assert node.post("/increment", data=body).status_code == status


def test_peers_and_health_checks_are_served_when_clients_take_all_connections(start_node):
    node = start_node(max_connections=2)
    watchers = [connect(node) for _ in range(2)]
    for watcher in watchers:
        watcher.sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert watcher.recv(99)  # The stream has started.
    node.close()  # Otherwise, the server would make room by evicting this idle connection.

    assert get_problem(node.get("/count")) == (503, "connections-full")
    assert node.get("/healthz").ok
    peer = start_node(peers=(node.address,))
    assert peer.post("/increment?acks=2").json()["acks"] == 2

    for watcher in watchers:
        watcher.close()


@pytest.mark.parametrize("path", ["/count", "/counts", "/no-such-path"])
def test_responses_are_not_cacheable(node, path):
    assert node.get(path).headers["Cache-Control"] == "no-store"


def test_a_bug_in_a_handler_is_logged_and_returns_500(node, monkeypatch):
    log = Mock()
    monkeypatch.setattr("counter.api.router.log", log)
    monkeypatch.setattr(node.app.store, "count", Mock(side_effect=KeyError))
    assert node.get("/count").status_code == 500
    log.error.assert_called_once()
    assert node.get("/healthz").ok


def test_a_bug_in_an_internal_handler_returns_500_too(monkeypatch, node, start_node):
    monkeypatch.setattr("counter.api.router.log", Mock())
    monkeypatch.setattr(node.app.gossip, "handle_heartbeat", Mock(side_effect=KeyError))
    peer = start_node(peers=[node.address])
    wait_until(lambda: "log has the details" in peer.get("/readyz").json()["detail"])
    assert ("/internal/heartbeat", 500) in node.app.monitor.count_responses()


@pytest.mark.parametrize("path", ["/count", "/counts?format=csv", "/internal/sync"])
def test_responses_have_a_date(node, path):
    assert parsedate_to_datetime(node.get(path).headers["Date"]).tzname() == "UTC"


@pytest.mark.parametrize("path", ["/healthz", "/readyz"])
def test_health_checks_ignore_a_query(node, path):
    assert node.get(f"{path}?nocache=1&nocache=%ff").ok


def test_peers_must_use_post(node, monkeypatch):
    monkeypatch.setattr("counter.cluster.signing.Signer.accept", Mock())
    response = node.delete("/internal/heartbeat")
    assert response.status_code == 404
    assert "POST" in response.json()["detail"]


@pytest.fixture
def no_garbage_collection():
    gc.disable()
    yield
    gc.enable()


def test_a_refused_internal_request_is_freed_at_once(node, no_garbage_collection):
    request = HttpRequest("POST", "/internal/sync", "1.1", headers={}, stream=io.BytesIO())
    stream_ref = weakref.ref(request.stream)  # HttpRequest does not support weak references.

    with pytest.raises(Rejected):
        handle_peer(node.app, routes={}, http=request)
    del request

    assert stream_ref() is None
