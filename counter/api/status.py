"""Handlers about the node itself: its peers, its health, its API and its web page."""

import base64
import hashlib
import time
from pathlib import Path

from counter import __version__
from counter.api.handlers import AppContext, format_json
from counter.api.metrics import count_unconfirmed
from counter.api.parameters import Query, check_name
from counter.cluster.peer import Peer
from counter.http.http1 import HttpError, Request, format_response, stopping

FOLDER = Path(__file__).parent
OPENAPI = (FOLDER / "openapi.json").read_text().replace("VERSION", __version__)
PAGE = (FOLDER / "page.html").read_text()


def hash_inline(tag: str) -> str:
    """Return the hash of the only script or style in the page, for the policy below."""
    _, _, rest = PAGE.partition(f"<{tag}>")
    text, _, _ = rest.partition(f"</{tag}>")
    digest = hashlib.sha256(text.encode()).digest()
    return f"'sha256-{base64.b64encode(digest).decode()}'"


# The page consists of one file.  The browser must not load or run anything else.
CONTENT_SECURITY_POLICY = (
    f"default-src 'none'; script-src {hash_inline('script')};"
    f" style-src {hash_inline('style')};"
    " img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none';"
    " frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
PAGE_HEADERS = [
    ("Content-Security-Policy", CONTENT_SECURITY_POLICY),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cache-Control", "no-cache"),
]


def show_peers(node: AppContext, request: Request, query: Query, _: str) -> bytes:
    """Describe this node and its peers, and perhaps a counter: GET /peers."""
    may_write = node.tokens.require_grant(request).may_write
    data = None
    if node.store is not None:
        data = node.store.status()._asdict()
    own = node.cluster.members.own
    description = {
        "id": own.id,
        "address": own.address,
        "uptime_s": round(time.time() - node.started_at, 1),
        "version": __version__,
        "cluster": node.config.cluster,
        "may_write": may_write and not node.config.read_only_page,
        "data": data,
    }
    peers = [describe_peer(node, peer) for peer in node.cluster.members.known()]
    fields: dict[str, object] = {"self": description, "peers": peers}
    if "count" in query:
        check_name(query["count"])
        fields["count"] = node.counter.value(query["count"], node.now())
    return format_json(fields)


def describe_peer(node: AppContext, peer: Peer) -> dict[str, object]:
    fields: dict[str, object] = {
        "id": peer.member.id,
        "address": peer.member.address,
        "state": "active",
        "silent_s": round(time.monotonic() - peer.heard_at, 3),
        "unconfirmed": count_unconfirmed(node, peer),
        "version": peer.version or None,
        "skew_s": round(peer.ahead_s, 3),
    }
    if peer.lost:
        fields["state"] = "lost"
        fields["unconfirmed"] = None
    return fields


def forget_peer(node: AppContext, request: Request, _: Query, id: str) -> bytes:
    """Treat a lost peer as one that has left: POST /peers/ID/forget."""
    node.tokens.require_grant(request).check([""])  # refuses a token with a prefix
    if not node.cluster.members.forget(id, time.monotonic()):
        raise HttpError(404, "no lost peer has this id; GET /peers lists all peers")
    return format_json({"id": id, "state": "left"})


def check_health(_: AppContext, *__: object) -> bytes:
    """Tell that the process is running: GET /healthz."""
    return format_json({"status": "alive"})


def check_readiness(node: AppContext, *_: object) -> bytes:
    """Tell whether the node has joined the cluster: GET /readyz."""
    if node.waiters.is_closed:
        raise stopping()
    if node.cluster.joining.waits_for:
        addresses = ", ".join(node.cluster.joining.waits_for)
        detail = f"this node is not ready: it waits for {addresses}; its log tells more"
        raise HttpError(503, detail, cause="not-ready")
    fields: dict[str, object] = {"status": "ready", "alone": not node.cluster.members.known()}
    if node.store is not None:
        fields["data"] = "ok" if node.store.status().ok else "failing"
    return format_json(fields)


def show_openapi(_: AppContext, *__: object) -> bytes:
    """Return the description of this API: GET /openapi.json."""
    return format_response(200, OPENAPI)


def show_page(_: AppContext, *__: object) -> bytes:
    """Return the web page of the node: GET /."""
    return format_response(200, PAGE, "text/html; charset=utf-8", PAGE_HEADERS)
