"""Delivery over real sockets, to peers that misbehave."""

import contextlib
import socketserver
import threading
from http.server import BaseHTTPRequestHandler
from types import SimpleNamespace

import pytest

from counter.rpc.client import PeerClient
from counter.rpc.errors import PeerDown, PeerError, PeerRejected
from counter.rpc.sessions import SessionPool, never_retry
from counter.rpc.signing import SIGNATURE_HEADER, Signer, digest_body
from tests.helpers import DEADLINE_S, UNREACHABLE, Client, wait_until

NO_RETRIES = never_retry(DEADLINE_S)
PROBLEM_HEADERS = b"Content-Type: application/problem+json\r\nContent-Length: 0\r\n\r\n"


@contextlib.contextmanager
def serve(respond):
    """Yield the address of a server that passes each request and its body to `respond`."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            with contextlib.suppress(OSError):
                respond(self, self.rfile.read(int(self.headers["Content-Length"])))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@pytest.fixture
def sessions():
    with contextlib.closing(SessionPool(tls=None, server_name=lambda _: "")) as sessions:
        yield sessions


@pytest.fixture
def client(sessions):
    return PeerClient("aaaaaaaa-0000-8000", 1, Signer([], "counter"), sessions)


def test_urllib3_retries_a_push_with_growing_delays_and_it_counts_once(start_node, monkeypatch):
    pushes = []
    delays = []
    dropped_responses = 4

    def drop_first_push_responses(request, body):
        with Client(receiver.address) as client:
            response = client.post(request.path, data=body, headers=dict(request.headers))
        if request.path == "/internal/push":
            pushes.append(body)
            if len(pushes) <= dropped_responses:
                return
        head = f"HTTP/1.0 200 OK\r\n{SIGNATURE_HEADER}: {response.headers[SIGNATURE_HEADER]}"
        request.wfile.write(f"{head}\r\n\r\n".encode() + response.content)

    monkeypatch.setattr("urllib3.util.retry.time", SimpleNamespace(sleep=delays.append))
    with serve(drop_first_push_responses) as proxy:
        # The receiver cannot dial the sender, so only a push can deliver the increment.
        slow_heartbeats = {"heartbeat_interval": 99, "peer_timeout": 999}
        receiver = start_node(advertise=proxy, **slow_heartbeats)
        sender = start_node(
            peers=(proxy,),
            advertise=UNREACHABLE,
            retry_backoff=0.02,
            **slow_heartbeats,
        )
        wait_until(lambda: sender.get("/readyz").ok)
        sender.post("/increment")
        wait_until(lambda: len(pushes) == dropped_responses + 1)
    assert len(set(pushes)) == 1, "a retry must resend the same body"
    assert delays == [0.04, 0.08, 0.16], "only the first retry is immediate"
    assert receiver.count() == 1


def test_a_refused_probe_means_down_and_is_not_a_failed_message(client):
    with pytest.raises(PeerDown):
        client.identify(UNREACHABLE, NO_RETRIES)
    assert client.traffic.totals()["messages_failed"] == 0


def test_an_impossible_host_name_is_an_ordinary_failure(client):
    with pytest.raises(PeerError):
        client.identify("..:1", NO_RETRIES)


@pytest.mark.parametrize(
    "response, expected, text",
    [
        (b"200 OK\r\nContent-Length: 5000\r\n\r\n{", PeerError, "(?i)incomplete"),
        (b"200 OK\r\nContent-Length: 2\r\n\r\n{}", PeerError, "invalid signature"),
        (b"302 Found\r\nLocation: /\r\n\r\n", PeerError, "status 302"),
        (b"404 Not Found\r\n\r\n", PeerError, "status 404"),
        (b"503 Unavailable\r\n" + PROBLEM_HEADERS, PeerError, "status 503"),
        (b"401 Unauthorized\r\n" + PROBLEM_HEADERS, PeerRejected, "status 401"),
        (b"404 Not Found\r\n" + PROBLEM_HEADERS, PeerRejected, "status 404"),
    ],
)
def test_a_bad_response_is_classified(client, response, expected, text):
    with serve(lambda request, _: request.wfile.write(b"HTTP/1.1 " + response)) as address:
        with pytest.raises(PeerError, match=text) as caught:
            client.identify(address, NO_RETRIES)
    assert caught.type is expected


@pytest.fixture
def old_node():
    """The address of a node that responds as version 2.1 does, with no protocol version."""

    def respond(request, _body):
        body = b'{"sender":"bbbbbbbb-0000-8000","receiver":"","number":0,"message":{}}'
        signer = Signer([], "counter")
        signature = signer.sign(digest_body(body), request.headers[SIGNATURE_HEADER])
        head = f"HTTP/1.0 200 OK\r\n{SIGNATURE_HEADER}: {signature}\r\n\r\n"
        request.wfile.write(head.encode() + body)

    with serve(respond) as address:
        yield address


def test_a_node_whose_seed_is_incompatible_stays_unready_and_says_why(start_node, old_node):
    node = start_node(peers=(old_node,))
    wait_until(lambda: "incompatible peer protocol versions 2 and 3" in node.get("/readyz").text)


def test_a_connection_is_reused_and_closed_when_idle(client, sessions, node, monkeypatch):
    monkeypatch.setattr("counter.rpc.sessions.IDLE_TIMEOUT_S", 0)
    for _ in range(3):
        client.identify(node.address, NO_RETRIES)
    assert len(node.internals.server.connections) == 1
    sessions.sweep()
    wait_until(lambda: len(node.internals.server.connections) == 0)
