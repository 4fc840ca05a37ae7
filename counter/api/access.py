"""Who may do what: tokens, and protection from malicious websites.

Without --token-file, anyone who can connect may do anything. With it, only what its lines grant:

    write 9f86d0                  # everything
    write 5ac0f8 shop/            # reads and writes under shop/
    read  e3b0c4 tokens/acme/
    count -      views/@1d        # anyone may add 1 to a daily counter under views/
"""

import hashlib
import re
import socket
from collections import defaultdict
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from counter.config import Config
from counter.errors import ConfigError, Invalid, Reason, Rejected
from counter.model.names import PLAIN, Name, parse_name, parse_width
from counter.process.system import is_loopback, parse_ip, split_address

EVERYONE = "-"
OVERFLOW = "(other)"  # views/(other)@1d counts the public's views once the node is too full
COMMENT = re.compile(r"^\s*#.*|\s#(\s.*|$)")  # within a line, #tag and c#/ are prefixes

HOST = re.compile(r"(?:\[([0-9a-f:.]+)\]|([\w.-]*?)\.?)(?::[0-9]*)?", re.ASCII)
# The names that no attacker can register: RFC 6761's, and those in the usual /etc/hosts.
LOCAL_NAME = re.compile(r"(.*\.|ip6-)?localhost|localhost[46]?(\.localdomain[46]?)?|ip6-loopback")
ALLOWED_HEADERS = (
    "Authorization, Content-Type, Idempotency-Key, Idempotency-TTL, Idempotency-Time, Prefer"
)
MAX_ORIGIN = 300  # characters; a proxy takes a response with huge headers for a failed node


@dataclass(frozen=True)
class Grant:
    """The prefixes that a caller may read, write and count. Writing includes the other two."""

    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()
    count: tuple[str, ...] = ()  # each with its window, such as "views/@1d"
    is_anonymous: bool = False

    def require(self, is_allowed: bool, action: str) -> None:
        """Raise Rejected unless an action is allowed: 401 without a token, or else 403."""
        if not is_allowed and self.is_anonymous:
            raise Rejected(Reason.TOKEN_MISSING, f"to {action}, send Authorization: Bearer TOKEN")
        if not is_allowed:
            raise Rejected(Reason.NOT_ALLOWED, f"this token may not {action}")

    def may_read(self, name: Name) -> bool:
        """Return whether the caller may read a counter."""
        return name.counter.startswith(self.read)

    def may_write(self, name: Name) -> bool:
        """Return whether the caller may change a counter in any way."""
        return name.counter.startswith(self.write)

    def find_overflow(self, name: Name) -> Name | None:
        """Return the counter PREFIX(other) if a `count` line covers a name, or else None."""
        for line in self.count:
            prefix, at_sign, suffix = line.partition("@")
            width = parse_width(suffix) if suffix else PLAIN
            if name.counter.startswith(prefix) and name.width == width:
                return parse_name(f"{prefix}{OVERFLOW}{at_sign}{suffix}")
        return None

    def readable_under(self, prefix: str) -> tuple[str, ...]:
        """Narrow a prefix to what the caller may read: views/ may become views/acme/."""
        overlapping = (own for own in self.read if own.startswith(prefix) or prefix.startswith(own))
        return tuple(max(own, prefix, key=len) for own in overlapping)

    def tenant(self, name: Name) -> str:
        """Return the widest prefix under which the caller may write a counter."""
        return min(filter(name.counter.startswith, self.write), key=len)

    def key_namespace(self, name: Name) -> str:
        """Return the prefix that an idempotency key belongs to, such as tokens/acme/.

        Tenants thus cannot block each other's keys, and a key survives a change of token.
        """
        if self is UNRESTRICTED:
            return ""
        directory = name.counter[: name.counter.rfind("/") + 1]
        return max(directory, self.tenant(name), key=len)


UNRESTRICTED = Grant(read=("",), write=("",))


def _hash(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()  # the time of a lookup then reveals nothing


class Tokens:
    """The contents of --token-file. Thread-safe."""

    def __init__(self, path: str | None) -> None:
        self._path = path
        self._grants: dict[bytes, Grant] = {}
        self._public = Grant(is_anonymous=True)
        self.reload()

    def reload(self) -> None:
        """Read the file. Raises ConfigError, and then keeps the previous tokens."""
        if self._path is None:
            return
        try:
            text = Path(self._path).read_text("utf-8-sig")
        except (OSError, UnicodeError) as error:
            raise ConfigError(f"cannot read --token-file: {error}") from None
        lines: dict[str, list[tuple[str, str]]] = defaultdict(list)
        for number, line in enumerate(text.splitlines(), 1):
            if words := COMMENT.sub("", line).split():
                try:
                    permission, token, prefix = _parse_line(words)
                except ValueError as error:
                    raise ConfigError(f"--token-file, line {number}: {error}") from None
                lines[token].append((permission, prefix))
        if not lines:
            raise ConfigError("--token-file has no tokens; write lines such as: read TOKEN")
        public = lines.pop(EVERYONE, [])
        self._grants = {_hash(token): _combine(own + public) for token, own in lines.items()}
        self._public = _combine(public, is_anonymous=True)

    def authenticate(self, authorization: str | None) -> Grant:
        """Return what a request with this Authorization header may do, or raise Rejected."""
        if self._path is None:
            return UNRESTRICTED
        if authorization is None:
            return self._public
        scheme, _, token = authorization.partition(" ")
        grant = self._grants.get(_hash(token.strip()))
        if grant is None or scheme.lower() != "bearer":
            raise Rejected(Reason.TOKEN_MISSING, "send a valid Authorization: Bearer TOKEN")
        return grant


def _parse_line(words: list[str]) -> tuple[str, str, str]:
    """Return a line's permission, token and prefix. Raises ValueError."""
    if len(words) not in (2, 3) or words[0] not in ("read", "write", "count"):
        raise ValueError("expected read, write or count, then TOKEN and an optional PREFIX")
    permission, token, prefix = words if len(words) == 3 else (*words, "")
    if "@" in prefix:
        if permission != "count":
            raise ValueError(f"a {permission} prefix covers all windows, so it has no @")
        parse_width(prefix.partition("@")[2])
    return permission, token, prefix


def _combine(lines: list[tuple[str, str]], *, is_anonymous: bool = False) -> Grant:
    def prefixes(*permissions: str) -> tuple[str, ...]:
        return tuple(sorted({prefix for permission, prefix in lines if permission in permissions}))

    return Grant(
        read=prefixes("read", "write"),
        write=prefixes("write"),
        count=prefixes("count"),
        is_anonymous=is_anonymous,
    )


@lru_cache(maxsize=64)
def _parse_host(host: str) -> str | None:
    """Return the name in a Host header, or None for an IP or localhost. Raises Invalid."""
    if not (match := HOST.fullmatch(host)):
        raise Invalid("malformed Host header")
    name = match[1] or match[2]
    return None if LOCAL_NAME.fullmatch(name) or parse_ip(name) else name


class BrowserPolicy:
    """Keeps websites from using a visitor's browser to reach this node."""

    def __init__(self, config: Config) -> None:
        self._origins = {origin.rstrip("/") for origin in config.cors_origin}
        self._hosts = {socket.gethostname().lower(), *config.allow_host}
        if config.advertise:
            self._hosts.add(split_address(config.advertise)[0].lower())
        if not config.allow_host and not is_loopback(config.host):
            self._hosts.add("*")

    def check(self, method: str, headers: dict[str, str]) -> None:
        """Raise Rejected for DNS rebinding, and for a write from a page of another origin."""
        host = headers.get("host", "localhost").lower()
        name = _parse_host(host)
        if name and name not in self._hosts and "*" not in self._hosts:
            raise Rejected(Reason.WRONG_HOST, f"start the node with --allow-host {name}")

        origin = headers.get("origin")
        if origin is None or method in ("GET", "HEAD", "OPTIONS") or self._allows(origin):
            return
        site = headers.get("sec-fetch-site")  # unlike Host, it is not rewritten by proxies
        _, _, origin_host = origin.lower().partition("://")
        is_same_origin = site == "same-origin" if site else origin_host == host
        if not is_same_origin:
            raise Rejected(Reason.FOREIGN_PAGE, f"start the node with --cors-origin {origin}")

    def cors_headers(self, origin: str) -> dict[str, str]:
        """Return the headers that let a page from an allowed origin see a response."""
        if not self._allows(origin):
            return {}
        headers = {
            "Access-Control-Allow-Origin": origin,
            "Access-Control-Allow-Methods": "GET, POST, DELETE",
            "Access-Control-Allow-Headers": ALLOWED_HEADERS,
            "Access-Control-Max-Age": "7200",
            "Access-Control-Expose-Headers": "Retry-After, Idempotent-Replayed",
            "Vary": "Origin",
        }
        if origin.lower() in self._origins:  # sendBeacon() needs this, even without cookies
            headers["Access-Control-Allow-Credentials"] = "true"
        return headers

    def _allows(self, origin: str) -> bool:
        is_any_allowed = "*" in self._origins and len(origin) <= MAX_ORIGIN
        return is_any_allowed or origin.lower() in self._origins
