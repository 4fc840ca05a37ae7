"""HTTP/1.1 messages as bytes: parse requests, format responses.

This module has no sockets and no threads.  It refuses every request that two programs in a
row could read differently (request smuggling, RFC 9112 section 11.2).
"""

import json
import re
import time
from collections.abc import Iterable, Mapping
from email.utils import formatdate
from functools import lru_cache
from http.client import responses as phrases
from typing import NamedTuple
from urllib.parse import unquote_to_bytes

MAX_LINE = 8 * 1024  # bytes of a request line, with its end
MAX_HEAD = 32 * 1024  # bytes of a request line and its headers

# RFC 9110 section 5.6.2: the characters of a method or a header name.
TOKEN = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+"

# RFC 9112 section 5: a header line.  Neighbouring parts of a pattern never match the same
# character, or a long header could keep the processor busy for minutes.
HEADER_LINE = TOKEN + rb":[\t -~\x80-\xff]*\r\n"

# RFC 9112 section 3: a request line up to the version.  Many clients send the characters of an
# URL as UTF-8 instead of percent-encoding them.
REQUEST_LINE = rb"(?P<method>" + TOKEN + rb") (?P<target>[!-~\x80-\xff]+) HTTP/"

# One pass over the whole head of a request.
HEAD = re.compile(
    REQUEST_LINE + rb"1\.(?P<minor>[01])\r\n(?P<headers>(?:" + HEADER_LINE + rb")*)\r\n"
)

# RFC 9112 section 3.2.2: a target that is a whole URL, as clients send it to a proxy.
URL = re.compile(r"https?://([^/?]*)", re.IGNORECASE)

# RFC 9112 section 7.1: the line before a chunk has its size and extensions, which are ignored.
CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]{1,15})(?:;[\t -~\x80-\xff]*)?\r\n")

# Only these headers are read.  Skipping the others makes a request twice as fast.
HEADERS = re.compile(
    r"^(host|content-length|transfer-encoding|connection|expect|authorization"
    r"|idempotency-key|origin|sec-fetch-site|counter-signature|counter-digest):([^\r]*)",
    re.IGNORECASE | re.MULTILINE,
)

BAD_ESCAPE = re.compile("%(?![0-9A-Fa-f]{2})")

Header = tuple[str, str]


class HttpError(Exception):
    """The server cannot or will not handle a request.

    The client gets `status` and a problem document (RFC 9457).  `detail` tells people what to
    send instead, and `cause` tells programs why the request has failed.  `more` are further
    fields of the document.
    """

    def __init__(
        self,
        status: int,
        detail: str,
        headers: Iterable[Header] = (),
        cause: str = "",
        **more: object,
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail
        self.headers = headers
        self.cause = cause
        self.more = more


def stopping() -> HttpError:
    return HttpError(503, "this node is stopping; use another one", cause="stopping")


def overloaded() -> HttpError:
    retry = ("Retry-After", "1")
    return HttpError(503, "all connections are in use", [retry], cause="connections-full")


class Request(NamedTuple):
    """An HTTP request.  The path and the query are still percent-encoded."""

    method: str
    path: str
    query: str
    headers: Mapping[str, str]  # by lower-case name; only the headers that are read at all
    body: bytes
    keep_alive: bool
    has_certificate: bool = False  # the client has sent a valid TLS certificate
    is_extra: bool = False  # it came when all connections were in use


class Head(NamedTuple):
    """A parsed request line with its headers."""

    request: Request  # without its body
    size: int  # bytes of the head
    body_size: int | None  # bytes of the body; None if it is chunked


# Parsing requests.


def parse_head(data: bytes | bytearray) -> Head | None:
    """Parse the head at the start of `data`.

    Returns None if the head is not complete yet.  Raises HttpError if it is malformed.
    """
    if is_incomplete(data):
        return None
    match = HEAD.match(data)
    if match is None or match.start("headers") > MAX_LINE or match.end() > MAX_HEAD:
        raise explain(data)

    method, target, minor_version, lines = match.groups()
    headers = parse_headers(lines)
    connection = headers.get("connection", "").lower()
    if minor_version == b"1":
        keep_alive = "close" not in connection
        if "host" not in headers:
            raise HttpError(400, "an HTTP/1.1 request needs a Host header")
    else:
        keep_alive = "keep-alive" in connection
        if "transfer-encoding" in headers:
            raise HttpError(400, "HTTP/1.0 has no Transfer-Encoding")
        headers.pop("expect", None)  # RFC 9110 section 10.1.1
    if headers.get("expect", "100-continue").lower() != "100-continue":
        raise HttpError(417, "the only supported expectation is 100-continue")

    path, _, query = parse_target(target, headers).partition("?")
    request = Request(
        method.decode(),
        path,
        query,
        headers=headers,
        body=b"",  # it is read later
        keep_alive=keep_alive,
    )
    return Head(request, match.end(), parse_body_size(headers))


def parse_headers(lines: bytes) -> dict[str, str]:
    headers = {}
    for name, value in HEADERS.findall(lines.decode("latin-1")):
        key = name.lower()
        if key in headers:
            raise HttpError(400, f"send the header {key} only once")
        headers[key] = value.strip(" \t")
    return headers


def parse_target(target: bytes, headers: dict[str, str]) -> str:
    """Return the path of a request with its query, still percent-encoded.

    The host in a whole URL replaces the one in `headers`.
    """
    try:
        text = target.decode()
    except UnicodeDecodeError:
        raise HttpError(400, "the URL must be UTF-8") from None
    url = URL.match(text)
    if url is None:
        return text
    headers["host"] = url[1]
    return "/" + text[url.end() :].removeprefix("/")


def parse_body_size(headers: Mapping[str, str]) -> int | None:
    """Return how many bytes the body has, or None if it is chunked."""
    if "transfer-encoding" not in headers:
        length = headers.get("content-length", "0")
        if not length.isdecimal() or len(length) > 15:
            raise HttpError(400, "Content-Length must be a decimal number")
        return int(length)
    if "content-length" in headers:
        raise HttpError(400, "send either Content-Length or Transfer-Encoding, not both")
    if headers["transfer-encoding"].lower() != "chunked":
        raise HttpError(501, "the only supported Transfer-Encoding is chunked")
    return None


def is_incomplete(data: bytes | bytearray) -> bool:
    """Return whether more bytes could turn `data` into a valid head.

    The headers are checked when all have arrived.  Otherwise a client that sends them byte by
    byte could keep the processor busy.
    """
    _, line_end, last_line = data.rpartition(b"\r\n")
    if b"\r\n\r\n" in data or b"\n" in last_line or len(data) > MAX_HEAD:
        return False
    if line_end:
        return re.match(REQUEST_LINE + rb"1\.[01]\r\n", data) is not None
    return len(data) < MAX_LINE and (data[0] > 0x20 or data == b"\r")


def explain(data: bytes | bytearray) -> HttpError:
    """Return the error that tells a client why its request is malformed."""
    line, _, _ = data.partition(b"\r\n")
    if data.startswith(b"\x16"):
        return HttpError(400, "this port speaks plain HTTP, not TLS: use http://")
    if len(line) + 2 > MAX_LINE:
        return HttpError(414, f"send at most {MAX_LINE} bytes of request line")
    if len(data) > MAX_HEAD:
        return HttpError(431, f"send at most {MAX_HEAD} bytes of headers")
    if re.match(REQUEST_LINE + rb"[02-9]", data):
        return HttpError(505, "this server speaks HTTP/1.1 and HTTP/1.0")
    return HttpError(
        400, "malformed request: send METHOD /PATH HTTP/1.1 and lines NAME: VALUE, with CR LF"
    )


def parse_chunk_size(line: bytes) -> int:
    """Return the size in the line before a chunk."""
    match = CHUNK_SIZE.fullmatch(line)
    if match is None:
        raise HttpError(400, "malformed chunk: send its size in hexadecimal digits and CR LF")
    return int(match[1], 16)


def check_trailer(line: bytes) -> None:
    """Check a header line after a chunked body."""
    if re.fullmatch(HEADER_LINE, line) is None:
        raise HttpError(400, "malformed trailer: send NAME: VALUE and CR LF")


def decode_component(text: str) -> str:
    """Decode the percent-encoding of one part of a path or a query."""
    if "%" not in text:
        return text
    try:
        if not BAD_ESCAPE.search(text):
            return unquote_to_bytes(text).decode()
    except UnicodeDecodeError:
        pass
    raise HttpError(400, "malformed percent-encoding in the URL: it must be UTF-8")


def parse_query(query: str, allowed: Iterable[str]) -> dict[str, str]:
    """Return the parameters of a query string as {name: value}.

    Raises HttpError if a parameter is not allowed or comes twice.
    """
    parameters: dict[str, str] = {}
    if not query:
        return parameters
    for part in query.replace("+", " ").split("&"):
        encoded_name, _, value = part.partition("=")
        name = decode_component(encoded_name)
        if name not in allowed:
            known = ", ".join(allowed) or "none"
            raise HttpError(400, f"unknown query parameter {name[:100]}; known here: {known}")
        if name in parameters:
            raise HttpError(400, f"the query parameter {name} was sent more than once")
        parameters[name] = decode_component(value)
    return parameters


# Formatting responses.


def format_response(
    status: int,
    body: str | bytes,
    content_type: str = "application/json",
    headers: Iterable[Header] = (),
) -> bytes:
    content = body.encode() if isinstance(body, str) else body
    length = ("Content-Length", str(len(content)))
    return format_response_head(status, content_type, [*headers, length]) + content


def format_response_head(status: int, content_type: str, headers: Iterable[Header]) -> bytes:
    """Format a response without its body.

    If there is no Content-Length, the body ends when the server closes the connection.
    """
    date = format_date(int(time.time()))
    lines = (
        f"HTTP/1.1 {status} {phrases[status]}\r\n"
        f"Date: {date}\r\n"
        f"Content-Type: {content_type}\r\n"
    )
    for name, value in headers:
        lines += f"{name}: {value}\r\n"
    return f"{lines}\r\n".encode()


def format_error(error: HttpError) -> bytes:
    type = "about:blank"
    if error.cause:
        type = f"/problems/{error.cause}"
    problem = {
        "type": type,
        "title": phrases[error.status],
        "status": error.status,
        "detail": error.detail,
        **error.more,
    }
    body = json.dumps(problem) + "\n"
    return format_response(error.status, body, "application/problem+json", error.headers)


@lru_cache(maxsize=1)
def format_date(second: int) -> str:
    """Return the value of the Date header.  It is formatted once a second."""
    return formatdate(second, usegmt=True)
