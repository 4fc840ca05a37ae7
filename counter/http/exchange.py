"""A request, a response, and the response that reports an error."""

import json
import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from http import HTTPStatus

from counter.errors import Reason, Rejected

STATUS = {
    Reason.INVALID: 400,
    Reason.KEY_TOO_OLD: 400,
    Reason.TIME_IN_FUTURE: 400,
    Reason.WINDOW_EXPIRED: 400,
    Reason.TOKEN_MISSING: 401,
    Reason.FOREIGN_PAGE: 403,
    Reason.NOT_A_PEER: 403,
    Reason.NOT_ALLOWED: 403,
    Reason.OUT_OF_BOUNDS: 409,
    Reason.WRONG_NODE: 409,
    Reason.WRONG_HOST: 421,
    Reason.KEY_REUSED: 422,
    Reason.KEYS_FULL: 503,
    Reason.NOT_READY: 503,
    Reason.STOPPING: 503,
    Reason.TIME_UNKNOWN: 503,
    Reason.NOT_ARRIVED: 504,
    Reason.PEERS_DEAD: 504,
    Reason.PEERS_LATE: 504,
    Reason.COUNTERS_FULL: 507,
    Reason.WINDOWS_FULL: 507,
}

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


@dataclass(eq=False)
class Problem(Exception):
    """An error response, which is sent as an RFC 9457 document.

    Attributes:
        status: The HTTP status.
        detail: What went wrong and what to do about it, for people.
        kind: The last part of the problem's `type`, for programs.
        headers: Additional response headers.
        fields: Additional members of the document.
    """

    status: int
    detail: str
    kind: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    fields: dict[str, object] = field(default_factory=dict)

    def to_document(self) -> dict[str, object]:
        """Return the members of the JSON object."""
        return {
            "type": f"/problems/{self.kind}" if self.kind else "about:blank",
            "title": HTTPStatus(self.status).phrase,
            "status": self.status,
            "detail": self.detail,
            **self.fields,
        }

    def to_response(self) -> Response:
        """Return the response. A 503 always says when to try again."""
        response = json_response(self.to_document(), self.status)
        response.content_type = "application/problem+json"
        if self.status == HTTPStatus.SERVICE_UNAVAILABLE:
            response.headers["Retry-After"] = "1"
        response.headers |= self.headers
        return response


def to_problem(rejected: Rejected) -> Problem:
    """Return the error response for a rejected request."""
    reason, headers = rejected.reason, {}
    if rejected.retry_after_s is not None:
        headers["Retry-After"] = str(math.ceil(rejected.retry_after_s))
    if reason is Reason.TOKEN_MISSING:
        headers["WWW-Authenticate"] = "Bearer"
    return Problem(STATUS[reason], rejected.detail, reason.value, headers, rejected.fields)
