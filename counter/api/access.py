"""Protection against web pages of other sites.

Two attacks are possible, because browsers can reach nodes that their users can reach:

- Browsers send a POST to any site, before they ask whether that is allowed.  So the node
  refuses changes that come from pages of other sites, unless --cors-origin allows the site.
- With DNS rebinding, the owner of a site lets its name lead to this node.  For the browser,
  the node then belongs to that site.  So a node that listens on loopback only answers
  requests for its own names, which nobody else can own.
"""

import ipaddress
import re
import socket
from collections.abc import Collection, Sequence

from counter.http.http1 import Header, HttpError, Request
from counter.runtime.addresses import split_address
from counter.runtime.config import Config

PORT = re.compile(r"\.?(:[0-9]*)?\Z")  # with the dot that may end a host name
IP_ADDRESS = re.compile(r"[0-9.]+|\[[0-9a-f:.]+\]")  # no host name has only digits and dots


def list_host_names(config: Config, listen_ip: str) -> set[str]:
    """Return the names under which a node answers.  "*" means all names.

    `listen_ip` is the IP address at which the node listens.
    """
    names = {"", "localhost", socket.gethostname().lower(), *config.allow_host}
    if not config.allow_host and not ipaddress.ip_address(listen_ip).is_loopback:
        names.add("*")
    if config.advertise:
        advertised_name, _ = split_address(config.advertise)
        names.add(advertised_name)
    return names


def check_host(request: Request, names: Collection[str]) -> None:
    """Raise HttpError if a node with these names must not answer a request.

    IP addresses are always allowed.
    """
    if "*" in names:
        return
    name = PORT.sub("", request.headers.get("host", "").lower())
    if name not in names and not IP_ADDRESS.fullmatch(name):
        detail = (
            "this node does not allow the host name in this request;"
            f" start it with --allow-host {name[:253]}"
        )
        raise HttpError(421, detail, cause="wrong-host")


def create_cors_headers(request: Request, allowed_origins: Sequence[str]) -> list[Header]:
    """Return the headers that allow a web page of another site to use the response.

    Raises HttpError if the page must not change anything.
    """
    origin = request.headers.get("origin")
    if origin and ("*" in allowed_origins or origin in allowed_origins):
        headers = [
            ("Access-Control-Allow-Origin", origin),
            ("Access-Control-Allow-Methods", "GET, HEAD, POST, DELETE"),
            ("Access-Control-Allow-Headers", "Authorization, Content-Type, Idempotency-Key"),
            ("Access-Control-Expose-Headers", "Idempotent-Replayed"),
            ("Access-Control-Max-Age", "600"),
            ("Vary", "Origin"),
        ]
        if origin in allowed_origins:
            # Browsers send a beacon with the cookies of this node, although it has none.
            headers.append(("Access-Control-Allow-Credentials", "true"))
        return headers
    if request.method in ("POST", "DELETE") and not is_same_site(request):
        detail = (
            "this request comes from a web page of another site than"
            f" {request.headers.get('host')}; --cors-origin allows it,"
            " and a proxy must forward the Host header"
        )
        raise HttpError(403, detail, cause="foreign-page")
    return []


def is_same_site(request: Request) -> bool:
    """Return whether a request comes from a page of this node, or from no page at all."""
    site = request.headers.get("sec-fetch-site")
    if site:
        return site in ("same-origin", "none")
    origin = request.headers.get("origin")  # older browsers send only this header
    if not origin:
        return True
    _, _, host = origin.partition("://")
    return host == request.headers.get("host")
