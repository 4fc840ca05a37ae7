"""Protection against malicious websites, which can reach a node through a user's browser.

- Cross-site request forgery: browsers send simple POSTs without a preflight, so the node
  rejects cross-origin writes unless --cors-origin allows them.
- DNS rebinding: an attacker points their own domain at the node, which makes their page
  same-origin. A node on a loopback address therefore accepts only its own host names.
"""

import ipaddress
import re
import socket
from collections.abc import Mapping, Sequence
from functools import lru_cache

from counter.addresses import split_address
from counter.config import Config
from counter.http.messages import Headers, HttpError, RequestHead

ALLOWED_HEADERS = "Authorization, Content-Type, Idempotency-Key, Idempotency-TTL"
MAX_ORIGIN = 300  # characters; a proxy takes a response with huge headers for a failed node
PORT_SUFFIX = re.compile(r"\.?(:[0-9]*)?\Z")  # includes the trailing dot of an absolute name
# An attacker cannot register an IP address or a name under .localhost (RFC 6761).
SAFE_HOST = re.compile(r"[0-9.]+|\[[0-9a-f:.]+\]|([a-z0-9_-]+\.)*localhost")
LOOPBACK_ALIASES = {  # from the default /etc/hosts of common distributions
    "ip6-localhost",
    "ip6-loopback",
    "localhost.localdomain",
    "localhost4",
    "localhost4.localdomain4",
    "localhost6",
    "localhost6.localdomain6",
}


class BrowserPolicy:
    """The host names and origins that a node bound to `listen_ip` accepts. Thread-safe."""

    def __init__(self, config: Config, listen_ip: str) -> None:
        self._host_names = list_host_names(config, listen_ip)
        self._origins = config.cors_origin

    def check(self, head: RequestHead) -> Headers:
        """Return the CORS headers for a request's response, or raise HttpError to reject it."""
        check_host(head.headers.get("host", ""), self._host_names)
        is_from_browser = "origin" in head.headers or "sec-fetch-site" in head.headers
        return check_origin(head, self._origins) if is_from_browser else ()


def list_host_names(config: Config, listen_ip: str) -> frozenset[str]:
    """Return the host names that a node bound to `listen_ip` accepts; "*" means any."""
    names = {"", socket.gethostname().lower(), *LOOPBACK_ALIASES, *config.allow_host}
    if not config.allow_host and not ipaddress.ip_address(listen_ip).is_loopback:
        names.add("*")
    if config.advertise:
        advertised_name, _ = split_address(config.advertise)
        names.add(advertised_name)
    return frozenset(names)


@lru_cache(maxsize=32)
def check_host(host: str, allowed: frozenset[str]) -> None:
    """Raise HttpError unless a Host header is an IP address, localhost or in `allowed`."""
    name = PORT_SUFFIX.sub("", host.lower())
    if allowed.isdisjoint(("*", name)) and not SAFE_HOST.fullmatch(name):
        detail = f"host name not allowed; start the node with --allow-host {name[:253]}"
        raise HttpError(421, detail, problem_type="wrong-host")


def check_origin(head: RequestHead, allowed_origins: Sequence[str]) -> Headers:
    """Return the CORS headers for the response to a browser's request.

    Raises:
        HttpError: The request is a write from an origin that is not allowed.
    """
    origin = head.headers.get("origin", "")
    if origin in allowed_origins or ("*" in allowed_origins and 0 < len(origin) <= MAX_ORIGIN):
        headers: Headers = (
            ("Access-Control-Allow-Origin", origin),
            ("Access-Control-Allow-Methods", "GET, HEAD, POST, DELETE"),
            ("Access-Control-Allow-Headers", ALLOWED_HEADERS),
            ("Access-Control-Expose-Headers", "Idempotent-Replayed, Retry-After"),
            ("Access-Control-Max-Age", "600"),
            ("Vary", "Origin"),
        )
        if origin in allowed_origins:
            # sendBeacon() always includes credentials, even though the node sets no cookies.
            headers += (("Access-Control-Allow-Credentials", "true"),)
        return headers
    if head.method in ("POST", "DELETE") and not _is_same_origin(head.headers):
        detail = (
            f"cross-origin write to {head.headers.get('host')} rejected; allow the origin with"
            " --cors-origin, or make your proxy forward the Host header"
        )
        raise HttpError(403, detail, problem_type="foreign-page")
    return ()


def _is_same_origin(headers: Mapping[str, str]) -> bool:
    if site := headers.get("sec-fetch-site"):
        return site in ("same-origin", "none")
    origin = headers.get("origin")  # older browsers send only this header
    return not origin or origin.partition("://")[2] == headers.get("host")
