"""Bearer tokens and their permissions (--token-file, RFC 6750).

Each line of the file grants one permission, and the lines of a token add up:

    read  TOKEN [PREFIX]            read the counters whose names start with PREFIX
    write TOKEN [PREFIX]            read and change them
    count TOKEN [PREFIX][@WINDOW]   add 1 to them

The token "-" stands for anonymous requests. Every valid token has those permissions too.
"""

import enum
import hashlib
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import NamedTuple

from counter.crdt.windows import parse_series
from counter.http.messages import HttpError, RequestHead
from counter.system.files import decode_text, read_private_file

ANONYMOUS = "-"
TOKEN = re.compile(r"[A-Za-z0-9._~+/-]{1,512}=*\Z")
AUTHORIZATION = re.compile(r"bearer +([A-Za-z0-9._~+/-]+=*)\Z", re.IGNORECASE)


class Needs(enum.Enum):
    """What a route requires of its callers. Each value completes "this request needs ..."."""

    NOTHING = "nothing"
    COUNT = "write permission, or count permission and no parameters, body or idempotency key"
    READ = "read permission for this counter"
    WRITE = "write permission for every counter that it names"
    READ_SOME = "a token with read permission"  # handlers list only Grant.readable_under()
    WRITE_SOME = "write permission"  # handlers call Grant.check_batch()
    WRITE_ALL = "write permission without a prefix"


class IncrementGrant(NamedTuple):
    """The terms on which a caller may increment one counter.

    Attributes:
        name: The counter. If the caller has only `count` permission, its line sets the retention.
        is_untrusted: Whether it has only `count` permission.
        may_read: Whether it may see the new count.
    """

    name: str
    is_untrusted: bool
    may_read: bool


@dataclass(frozen=True)
class Grant:
    """The permissions of one caller.

    Attributes:
        token_hash: Identifies the caller. It is empty if the caller has no valid token.
        read: The prefixes that the caller may read, sorted and without overlaps.
        write: The prefixes that it may also change.
        count: The prefixes that it may add 1 to, each with its window if it has one.
    """

    token_hash: str = ""
    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()
    count: tuple[str, ...] = ()

    def allows(self, needs: Needs, name: str = "") -> bool:
        """Return whether the caller has a permission, for the counter `name` if it takes one."""
        match needs:
            case Needs.COUNT:
                return name.startswith(self.write) or self.name_to_count(name) is not None
            case Needs.READ:
                return name.startswith(self.read)
            case Needs.WRITE:
                return name.startswith(self.write)
            case Needs.READ_SOME:
                return bool(self.token_hash and self.read)
            case Needs.WRITE_SOME:
                return bool(self.write)
            case Needs.WRITE_ALL:
                return "" in self.write
        return needs is Needs.NOTHING

    def check(self, needs: Needs, name: str = "") -> None:
        """Unless allows() is true, raise HttpError: 401 without a valid token, else 403."""
        if not self.allows(needs, name):
            raise self._denial(needs)

    def check_request(self, needs: Needs, name: str, head: RequestHead) -> None:
        """Like check(), but a request that is more than a bare increment cannot use `count`."""
        is_more_than_count = needs is Needs.COUNT and not _is_bare(head)
        if not self.allows(Needs.WRITE if is_more_than_count else needs, name):
            raise self._denial(needs)

    def check_batch(self, names: Iterable[str]) -> None:
        """Like check(), for write permission on several counters."""
        if not self.allows(Needs.WRITE_ALL):  # which saves checking up to 1,000 names
            for name in names:
                self.check(Needs.WRITE, name)

    def _denial(self, needs: Needs) -> HttpError:
        if self.token_hash:
            detail = f"this request needs {needs.value}"
            return HttpError(403, detail, problem_type="not-allowed")
        detail = f"this request needs {needs.value}; send a valid Authorization: Bearer TOKEN"
        challenge = ("WWW-Authenticate", 'Bearer realm="counter"')
        return HttpError(401, detail, (challenge,), problem_type="token-missing")

    def readable_under(self, prefix: str) -> tuple[str, ...]:
        """Narrow a prefix to what the caller may read, as sorted prefixes without overlaps."""
        if prefix.startswith(self.read):
            return (prefix,)
        return tuple(allowed for allowed in self.read if allowed.startswith(prefix))

    def to_increment(self, name: str) -> IncrementGrant:
        """Return the terms on which the caller may increment a counter, given that it may."""
        if name.startswith(self.write):
            return IncrementGrant(name, is_untrusted=False, may_read=True)
        name = self.name_to_count(name) or name
        return IncrementGrant(name, is_untrusted=True, may_read=name.startswith(self.read))

    def name_to_count(self, name: str) -> str | None:
        """Return a valid name with the window of the `count` line that it matches, if any."""
        base, at_sign, window = name.partition("@")
        for line in self.count:
            prefix, line_at_sign, line_window = line.partition("@")
            if base.startswith(prefix) and at_sign == line_at_sign:
                if not window or _matches_window(window, line_window):
                    return base + at_sign + line_window
        return None

    def write_prefix(self, name: str) -> str:
        """Return the prefix that allows the caller to write a counter. There must be one."""
        return next(prefix for prefix in self.write if name.startswith(prefix))


FULL_ACCESS = Grant("unchecked", read=("",), write=("",))  # for nodes without a token file
NO_ACCESS = Grant()  # for invalid tokens


def _is_bare(head: RequestHead) -> bool:
    return not head.query and head.content_length == 0 and "idempotency-key" not in head.headers


def _matches_window(window: str, allowed: str) -> bool:
    """Return whether a window such as "24h" is `allowed`, such as "1d:400", or omits its KEEP."""
    if ":" not in window:
        allowed, _, _ = allowed.partition(":")
    return parse_series(f"any@{window}") == parse_series(f"any@{allowed}")


class Tokens:
    """The tokens in the file at `path`. An empty path disables authentication."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._grants: dict[str, Grant] = {}  # keyed by token hash; replaced rather than mutated

    def find_grant(self, headers: Mapping[str, str]) -> Grant:
        """Return the permissions of a request with these headers."""
        if not self._path:
            return FULL_ACCESS
        if "authorization" not in headers:
            return self._grants[""]
        match = AUTHORIZATION.match(headers["authorization"])
        # Looking up a hash leaks nothing about the tokens through timing.
        return self._grants.get(hash_text(match[1]), NO_ACCESS) if match else NO_ACCESS

    def read(self) -> None:
        """Load or reload the file.

        Raises:
            ValueError: The file is invalid. The previous tokens remain in effect.
        """
        text = decode_text(self._path, read_private_file(self._path), example="read TOKEN")
        permissions: dict[str, list[tuple[str, str]]] = defaultdict(list)
        for number, line in enumerate(text.splitlines(), start=1):
            words = list(takewhile(lambda word: word != "#", line.split()))
            if not words or words[0].startswith("#"):
                continue
            try:
                action, token, prefix = _parse_line(words)
            except ValueError as error:
                raise ValueError(f"{self._path}, line {number}: {error}") from None
            permissions[token].append((action, prefix))
        if not permissions:
            raise ValueError(f"{self._path} has no tokens; write lines such as: read TOKEN")

        public = permissions.pop(ANONYMOUS, [])
        hashed = {hash_text(token): own + public for token, own in permissions.items()}
        hashed[""] = public
        self._grants = {key: _create_grant(key, lines) for key, lines in hashed.items()}


def _parse_line(words: Sequence[str]) -> tuple[str, str, str]:
    """Return a line's action, token and prefix. Raises ValueError if it is invalid."""
    if len(words) not in (2, 3) or words[0] not in ("read", "write", "count"):
        raise ValueError("expected read, write or count, then TOKEN and an optional PREFIX")
    action, token = words[:2]
    prefix = words[2] if len(words) == 3 else ""
    if not TOKEN.match(token):
        raise ValueError("a token must be 1 to 512 characters from A-Z a-z 0-9 . _ ~ + / -")
    _, at_sign, window = prefix.partition("@")
    if at_sign:
        if action != "count":
            raise ValueError(f"a {action} prefix covers all windows, so leave out @{window}")
        parse_series(f"any@{window}")
    return action, token, prefix


def _create_grant(token_hash: str, permissions: Sequence[tuple[str, str]]) -> Grant:
    """Combine a caller's (action, prefix) pairs."""
    return Grant(
        token_hash,
        read=_remove_overlaps(prefix for action, prefix in permissions if action != "count"),
        write=_remove_overlaps(prefix for action, prefix in permissions if action == "write"),
        count=tuple(prefix for action, prefix in permissions if action == "count"),
    )


def _remove_overlaps(prefixes: Iterable[str]) -> tuple[str, ...]:
    """Sort prefixes, and drop those that a shorter one covers."""
    kept: list[str] = []
    for prefix in sorted(prefixes):
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    return tuple(kept)


def hash_text(text: str) -> str:
    """Return the SHA-256 digest of a string in hexadecimal."""
    return hashlib.sha256(text.encode()).hexdigest()
