"""Where to connect and with which credentials, from arguments or the environment."""

import contextlib
import os
import re
import ssl
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote

import urllib3

HEADER_VALUE = re.compile(r"[!-~]*")
SERVER_URL = re.compile(r"(?:(?P<scheme>\w+)://)?(?:(?P<credentials>.*)@)?(?P<location>.*)")


@dataclass(frozen=True)
class ConnectionOptions:
    """The credentials and settings that apply to every node."""

    token: str = field(repr=False)
    ca_file: str | None
    cert: tuple[str, str] | None
    connect_timeout: float

    def __post_init__(self) -> None:
        if not HEADER_VALUE.fullmatch(self.token):
            raise ValueError("the token must consist of visible ASCII characters")

    def tls_context(self) -> ssl.SSLContext:
        """Load the certificates. Raises OSError if a file is missing or invalid."""
        with _explain_tls_errors(f"the CA file {self.ca_file}", "certificates"):
            context = ssl.create_default_context(cafile=self.ca_file)
        if self.cert is not None:
            files = f"{self.cert[0]} and {self.cert[1]}"
            with _explain_tls_errors(files, "a certificate and its key"):
                context.load_cert_chain(*self.cert)
        return context


@contextlib.contextmanager
def _explain_tls_errors(files: str, expected: str) -> Iterator[None]:
    try:
        yield
    except ssl.SSLError:
        raise OSError(f"cannot use {files}: expected {expected} in PEM format") from None
    except OSError as error:
        raise type(error)(f"cannot read {files}: {error.strerror}") from None


def load_settings(
    servers: str | Iterable[str] | None,
    token: str | None,
    ca_file: str | None,
    cert: tuple[str, str] | None,
    connect_timeout: float,
) -> tuple[list[str], ConnectionOptions]:
    """Return the node URLs and their options. `Counters` describes the arguments and errors."""
    if servers is None:
        servers = os.environ.get("COUNTER_SERVERS") or "http://localhost:8080"
    if isinstance(servers, str):
        servers = servers.replace(",", " ").split()
    tokens_by_url = dict(map(_parse_server, servers))
    if not tokens_by_url:
        raise ValueError("at least one server is required")
    if token is None:
        token = _default_token(tokens_by_url.values())
    ca_file = ca_file or os.environ.get("COUNTER_CA") or None
    options = ConnectionOptions(token, ca_file, cert, connect_timeout)
    if any(url.startswith("https:") for url in tokens_by_url):
        options.tls_context()  # report unreadable files now rather than on first use
    return list(tokens_by_url), options


def _default_token(url_tokens: Iterable[str]) -> str:
    """Return the first token found in the URLs or the environment, or "" if there is none."""
    for token in url_tokens:
        if token:
            return token
    if token := os.environ.get("COUNTER_TOKEN", ""):
        return token
    path = os.environ.get("COUNTER_TOKEN_FILE")
    return read_token(path) if path else ""


def read_token(path: str) -> str:
    """Return the API token stored in a file. Raises OSError if there is none."""
    try:
        content = Path(path).read_bytes()
    except OSError as error:
        raise OSError(f"cannot read the token file {path}: {error.strerror}") from None
    token = content.decode("utf-8-sig", errors="replace").strip()
    if not token:
        raise OSError(f"the token file {path} is empty; write the token into it")
    if not HEADER_VALUE.fullmatch(token):
        raise OSError(
            f"the token file {path} must contain one token and nothing else, as ASCII text;"
            " copy the token from a line of the node's --token-file"
        )
    return token


def _parse_server(text: str) -> tuple[str, str]:
    """Split "http://:TOKEN@host:8080" into a URL that is safe to log and the token, if any.

    Raises:
        ValueError: The URL is invalid. The message omits it, as it may contain a token.
    """
    if match := SERVER_URL.fullmatch(text.strip()):
        url = f"{match['scheme'] or 'http'}://{match['location']}".rstrip("/")
        user, _, password = (match["credentials"] or "").partition(":")
        if _is_http_url(url):
            return url, unquote(password or user)
    raise ValueError("invalid server URL; expected one such as http://box1:8080")


def _is_http_url(url: str) -> bool:
    try:
        parts = urllib3.util.parse_url(url)
    except ValueError:
        return False
    return (
        "://" in url and parts.scheme in ("http", "https") and bool(parts.host) and not parts.query
    )
