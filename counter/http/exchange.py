"""A request, a response, and the response that reports an error."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus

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


class Problem(Exception):
    """An error response, which is sent as an RFC 9457 document.

    Args:
        status: The HTTP status.
        detail: What went wrong and what to do about it, for people.
        kind: The last part of the problem's `type`, for programs.
        headers: Additional response headers.
        fields: Additional members of the document.
    """

    def __init__(
        self,
        status: int,
        detail: str,
        kind: str = "",
        headers: Mapping[str, str] | None = None,
        fields: Mapping[str, object] | None = None,
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail
        self.kind = kind
        self.headers = dict(headers or {})
        self.fields = dict(fields or {})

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
