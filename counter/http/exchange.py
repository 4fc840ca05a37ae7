"""Requests and responses, and strict parsing of HTTP/1.1 (RFC 9112) from a file object.

http.server parses headers as if they were email. That takes as long as the rest of an increment,
and accepts requests that a proxy in front would read differently, which allows request smuggling.

The parser raises Rejected for a request that is malformed or cut short. It caches nothing,
because a request has counter names in it, and deleting a counter must erase its name.
"""

import json
import math
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from io import BufferedIOBase

from counter.errors import Invalid, Reason, Rejected

MAX_LINE_BYTES = 8 * 1024
MAX_HEADER_BYTES = 32 * 1024  # for all of them
MAX_CHUNK_LINE_BYTES = 256
BLOCK_BYTES = 64 * 1024
STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}" for status in HTTPStatus}

TOKEN = r"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
REQUEST_LINE = re.compile(rf"({TOKEN}) ([!-~\x80-\xff]+) HTTP/(1\.[01])\r\n")
HEADER_LINE = re.compile(rf"({TOKEN}):([\t -~\x80-\xff]*)\r\n")
CONTENT_LENGTH = re.compile("[0-9]{1,18}")
CHUNK_EXTENSION = rf';{TOKEN}(?:=(?:{TOKEN}|"(?:[ !#-\[\]-~]|\\[ -~])*"))?'
CHUNK_LINE = re.compile(rf"([0-9A-Fa-f]{{1,8}})(?:{CHUNK_EXTENSION})*\r\n".encode())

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


def format_head(response: Response, framing: str) -> bytes:
    """Return a status line and headers, given those that say where the body ends."""
    head = f"{STATUS_LINES[response.status]}\r\nContent-Type: {response.content_type}\r\n{framing}"
    for name, value in response.headers.items():
        head += f"{name}: {value}\r\n"
    return f"{head}Cache-Control: no-store\r\n\r\n".encode("latin-1")


def format_refusal(rejected: Rejected) -> bytes:
    """Return the whole of a response after which the connection is closed."""
    response = error_response(rejected)
    assert isinstance(response.body, bytes)
    framing = f"Connection: close\r\nContent-Length: {len(response.body)}\r\n"
    return format_head(response, framing) + response.body


def read_head(request_line: bytes, file: BufferedIOBase) -> HttpRequest:
    """Parse a request line, and read the headers that follow it."""
    if len(request_line) > MAX_LINE_BYTES:
        raise Rejected(Reason.LINE_TOO_LONG, f"the request line exceeds {MAX_LINE_BYTES} bytes")
    if not (match := REQUEST_LINE.fullmatch(request_line.decode("latin-1"))):
        raise Invalid("expected a request line, such as GET /count HTTP/1.1")
    method, target, version = match.groups()
    return HttpRequest(method, target, version, _read_headers(file))


def _read_headers(file: BufferedIOBase) -> dict[str, str]:
    headers: dict[str, str] = {}
    room = MAX_HEADER_BYTES
    while (line := file.readline(room)) != b"\r\n":
        room -= len(line)
        if not (match := HEADER_LINE.fullmatch(line.decode("latin-1"))):
            if room == 0:
                raise Rejected(Reason.HEADERS_TOO_LARGE, f"headers exceed {MAX_HEADER_BYTES} bytes")
            raise Invalid("malformed header; expected NAME: VALUE and CRLF")
        name, value = match[1].lower(), match[2].strip(" \t")
        # Joining repeats makes those that may not be repeated invalid.
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return headers


def body_length(request: HttpRequest) -> int | None:
    """Return the length of a request's body, or None if it is chunked."""
    length = request.headers.get("content-length")
    encoding = request.headers.get("transfer-encoding")
    if encoding is None and length in (None, "0"):
        return 0
    if encoding is None and length and CONTENT_LENGTH.fullmatch(length):
        return int(length)
    if length is None and encoding and encoding.lower() == "chunked" and request.version == "1.1":
        return None
    raise Invalid("expected either a Content-Length or Transfer-Encoding: chunked")


def read_body(file: BufferedIOBase, length: int | None, limit: float) -> Iterator[bytes]:
    """Return the blocks of a body, given its body_length() and a limit in bytes."""
    _check_size(length or 0, limit)
    return _read_chunks(file, limit) if length is None else _read_blocks(file, length)


def _read_chunks(file: BufferedIOBase, limit: float) -> Iterator[bytes]:
    total = 0
    while match := CHUNK_LINE.fullmatch(file.readline(MAX_CHUNK_LINE_BYTES)):
        size = int(match[1], 16)
        if size == 0:
            _read_headers(file)  # the trailers
            return
        total += size
        _check_size(total, limit)
        yield from _read_blocks(file, size)
        if file.read(2) != b"\r\n":
            break
    raise Invalid("malformed chunk")


def _read_blocks(file: BufferedIOBase, size: int) -> Iterator[bytes]:
    while size > 0:
        if not (block := file.read(min(size, BLOCK_BYTES))):
            raise Invalid("the body is shorter than its declared length")
        size -= len(block)
        yield block


def _check_size(size: int, limit: float) -> None:
    if size > limit:
        raise Rejected(Reason.BODY_TOO_LARGE, f"a body may have at most {limit} bytes")
