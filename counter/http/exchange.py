"""A request, a response, and the response that reports an error."""

import json
import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from http import HTTPStatus

from counter.errors import Reason, Rejected

encode_json = json.JSONEncoder(ensure_ascii=False, check_circular=False).encode


@dataclass(slots=True)
class HttpRequest:
    """A request. Header names are in lower case, and all text is decoded as Latin-1."""

    method: str
    target: str
    version: str
    headers: dict[str, str]
    body: bytes = b""


@dataclass(slots=True)
class Response:
    """A response. A body in pieces is streamed, and may yield b"" to pause for a moment."""

    body: bytes | Iterable[bytes]
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    content_type: str = "application/json"


def json_response(document: object, status: int = 200) -> Response:
    """Return a response with a JSON body."""
    return Response(f"{encode_json(document)}\n".encode(errors="replace"), status)


def describe_problem(rejected: Rejected) -> dict[str, object]:
    """Return the RFC 9457 document that tells a client why its request was rejected."""
    reason = rejected.reason
    return {
        "type": f"/problems/{reason.problem_type}" if reason.problem_type else "about:blank",
        "title": HTTPStatus(reason.status).phrase,
        "status": reason.status,
        "detail": rejected.detail,
        **rejected.fields,
    }


def error_response(rejected: Rejected) -> Response:
    """Return the response to a rejected request. A 503 always says when to try again."""
    response = json_response(describe_problem(rejected), rejected.reason.status)
    response.content_type = "application/problem+json"
    if rejected.wait_s or response.status == HTTPStatus.SERVICE_UNAVAILABLE:
        response.headers["Retry-After"] = str(math.ceil(rejected.wait_s or 1))
    if rejected.reason is Reason.TOKEN_MISSING:
        response.headers["WWW-Authenticate"] = "Bearer"
    return response
