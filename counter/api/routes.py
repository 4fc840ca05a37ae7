"""The routes of the API, and the checks that all requests share."""

from collections.abc import Mapping
from itertools import chain
from time import perf_counter
from typing import NamedTuple

from counter.api import counts, increments, status
from counter.api.access import check_host, create_cors_headers
from counter.api.handlers import AppContext, Handler
from counter.api.metrics import show_metrics
from counter.api.parameters import Query, parse_path_name
from counter.cluster.channel import DIGEST_HEADER, SIGNATURE_HEADER
from counter.cluster.channel import PATH as MESSAGE_PATH
from counter.cluster.messages import MAX_BODY_BYTES as MAX_MESSAGE
from counter.cluster.messages import WrongSignature
from counter.crdt.errors import NotCounted
from counter.http.http1 import (
    Header,
    HttpError,
    Request,
    format_response,
    overloaded,
    parse_query,
)
from counter.http.server import ReadBody, Response

MAX_BODY_BYTES = 64 * 1024  # bytes


def check_peer(node: AppContext, request: Request) -> None:
    """Refuse a message that cannot come from another node, before its body is read."""
    if node.config.tls_ca and not request.has_certificate:
        raise HttpError(403, "a node needs a certificate from an authority in --tls-ca")
    signature = request.headers.get(SIGNATURE_HEADER, "")
    digest = request.headers.get(DIGEST_HEADER, "")
    try:
        node.check_signature(signature, digest)
    except WrongSignature as error:
        raise HttpError(401, str(error)) from None


def answer_peer(node: AppContext, request: Request, _: Query, __: str) -> bytes:
    """Receive a message from another node, and return its answer."""
    signature = request.headers[SIGNATURE_HEADER]
    try:
        own_signature, answer = node.receive_message(signature, request.body)
    except ValueError as error:
        raise HttpError(400, str(error)[:200]) from None
    return format_response(200, answer, headers=[(SIGNATURE_HEADER, own_signature)])


class Route(NamedTuple):
    """The handler for one method of a path."""

    handler: Handler
    parameters: tuple[str, ...] = ()  # that the query may have
    body_max: int = MAX_BODY_BYTES


Routes = Mapping[str, Route]  # by method

WAIT = ("acks", "durable", "timeout")

INCREMENT_PATH = "/increments/ID"
FORGET_PATH = "/peers/ID/forget"

PATHS: dict[str, Routes] = {
    "/increment": {"POST": Route(increments.increment, ("amount", "min", "max", *WAIT))},
    "/reset": {"POST": Route(increments.reset, ("to", *WAIT))},
    "/count": {
        "GET": Route(counts.read_count, ("after", "fresh", "last", "timeout")),
        "DELETE": Route(increments.reset, WAIT),
    },
    "/watch": {"GET": Route(counts.watch)},
    "/increments": {"POST": Route(increments.increment_many, WAIT)},
    INCREMENT_PATH: {"GET": Route(increments.show_increment)},
    "/counts": {"GET": Route(counts.list_counts, ("prefix", "start", "limit", "order"))},
    "/history": {"GET": Route(counts.read_history)},
    "/peers": {"GET": Route(status.show_peers, ("count",))},
    FORGET_PATH: {"POST": Route(status.forget_peer)},
    "/healthz": {"GET": Route(status.check_health)},
    "/readyz": {"GET": Route(status.check_readiness)},
    "/metrics": {"GET": Route(show_metrics)},
    "/openapi.json": {"GET": Route(status.show_openapi)},
    "/": {"GET": Route(status.show_page)},
    MESSAGE_PATH: {"POST": Route(answer_peer, body_max=MAX_MESSAGE)},
}
IMPORTANT_PATHS = {MESSAGE_PATH, "/healthz", "/readyz", "/metrics"}  # always served
# The name of a counter may follow these.
PATHS_WITH_COUNTER = {"/increment", "/reset", "/count", "/history", "/watch"}
MOST_USED = "POST /increment[/NAME] adds to a counter, and GET /count[/NAME] reads it"
PATHS_WITHOUT_TOKEN = {*IMPORTANT_PATHS, "/", "/openapi.json"}


class Target(NamedTuple):
    """What a path refers to."""

    route: str  # the path as it is in PATHS, or "other"
    name: str | None = None  # the name or id after it, still percent-encoded


def parse_path(path: str) -> Target:
    if path == "*":  # a probe with OPTIONS, about the whole server
        path = "/"
    first_part, _, name = path[1:].partition("/")
    parent = path[:1] + first_part
    if name and parent in PATHS_WITH_COUNTER:
        return Target(parent, name)
    if name and parent == "/increments":
        return Target(INCREMENT_PATH, name)
    if parent == "/peers" and name.endswith("/forget"):
        return Target(FORGET_PATH, name.removesuffix("/forget"))
    if path in PATHS:
        return Target(path)
    return Target("other")


def answer_request(node: AppContext, request: Request, read_body: ReadBody) -> Response:
    """Answer a request, or raise HttpError.  This is the handler of the HTTP server."""
    started_at = perf_counter()
    target = parse_path(request.path)
    status_code = 500  # if the handler has a bug
    cors_headers: list[Header] = []  # for a web page of another site
    try:
        check_host(request, node.host_names)
        cors_headers = create_cors_headers(request, node.config.cors_origin)
        answer = call_handler(node, request, target, read_body)
        status_code = 200
        if isinstance(answer, bytes):
            status_code = int(answer[9:12])  # after "HTTP/1.1 "
        if cors_headers:
            return add_headers(answer, cors_headers)
        return answer
    except HttpError as error:
        status_code = error.status
        error.headers = [*error.headers, *cors_headers]
        raise
    finally:
        node.request_times.add(target.route, status_code, perf_counter() - started_at)


def call_handler(
    node: AppContext, request: Request, target: Target, read_body: ReadBody
) -> Response:
    """Check the head of a request, read its body and call the handler of its route."""
    if request.is_extra and target.route not in IMPORTANT_PATHS:
        raise overloaded()
    if request.method != "OPTIONS" and target.route not in PATHS_WITHOUT_TOKEN:
        node.tokens.require_grant(request)
    routes = PATHS.get(target.route, {})
    method = request.method
    if method == "HEAD":
        method = "GET"  # the server leaves the body out
    if method not in routes:
        return answer_other_method(request, routes)
    if target.route == MESSAGE_PATH:
        check_peer(node, request)
    route = routes[method]
    query = parse_query(request.query, route.parameters)
    name = parse_path_name(target.name)
    body = read_body(route.body_max)
    if body:
        request = request._replace(body=body)
    try:
        return route.handler(node, request, query, name)
    except NotCounted as error:
        raise increments.explain(error) from None


def answer_other_method(request: Request, routes: Routes) -> bytes:
    """Answer OPTIONS.  For all other methods, raise HttpError with a suggestion."""
    if not routes:
        raise HttpError(404, f"no such path; {MOST_USED}")
    methods = list(routes)
    if "GET" in routes:
        methods.append("HEAD")
    methods.append("OPTIONS")
    allowed = ", ".join(methods)
    if request.method == "OPTIONS":
        return f"HTTP/1.1 204 No Content\r\nAllow: {allowed}\r\n\r\n".encode()
    raise HttpError(405, f"this path allows {allowed}; {MOST_USED}", [("Allow", allowed)])


def add_headers(answer: Response, headers: list[Header]) -> Response:
    """Return a response with more headers, which are inserted after its first line."""
    lines = [f"{name}: {value}\r\n" for name, value in headers]
    inserted = "\r\n" + "".join(lines)
    if isinstance(answer, bytes):
        return answer.replace(b"\r\n", inserted.encode(), 1)
    head = next(answer).replace(b"\r\n", inserted.encode(), 1)
    return chain([head], answer)
