"""Tokens and their permissions.

Without --token-file, anyone who can connect may do anything. With a token file, a caller may do
only what the lines of the file grant; token_file.py has their syntax.
"""

import hashlib
from collections import defaultdict
from dataclasses import dataclass

from counter.errors import ConfigError, Reason, Rejected
from counter.model.names import Name
from counter.node import token_file
from counter.node.token_file import ALL_COUNTERS, EVERYONE, TokenLine


@dataclass(frozen=True)
class Grant:
    """What one caller may do.

    Attributes:
        read: The prefixes of the counters that the caller may read.
        write: The prefixes of the counters that the caller may change in any way, sorted.
        count: The prefixes, each with a suffix as in "views/@1d", where the caller may add 1.
        is_anonymous: Whether the caller has sent no token to a node that has a token file.
    """

    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()
    count: tuple[str, ...] = ()
    is_anonymous: bool = False

    def may_read(self, name: Name) -> bool:
        return name.counter.startswith(self.read)

    def may_write(self, name: Name) -> bool:
        return name.counter.startswith(self.write)

    def may_write_everything(self) -> bool:
        return ALL_COUNTERS in self.write

    def denial(self, action: str) -> Rejected:
        """Return the error for a forbidden action: 401 without a token, and 403 with one."""
        if self.is_anonymous:
            return Rejected(Reason.TOKEN_MISSING, f"to {action}, send Authorization: Bearer TOKEN")
        return Rejected(
            Reason.NOT_ALLOWED,
            f"this token may not {action}; use another token, or change its line in --token-file",
        )

    def readable_under(self, prefix: str) -> tuple[str, ...]:
        """Narrow a prefix to the parts that the caller may read: views/ may become views/acme/."""
        narrowed = []
        for readable in self.read:
            if readable.startswith(prefix):
                narrowed.append(readable)
            elif prefix.startswith(readable):
                narrowed.append(prefix)
        return tuple(narrowed)


UNRESTRICTED = Grant(read=(ALL_COUNTERS,), write=(ALL_COUNTERS,))


class Tokens:
    """The tokens in --token-file, whose `path` is None without that option. Thread-safe.

    Attributes:
        has_only_revoked: Whether an invalid file has revoked tokens since the last valid one.
    """

    def __init__(self, path: str | None) -> None:
        self.has_only_revoked = False
        self._path = path
        self._lines: list[TokenLine] = []  # those in force
        self._grants: dict[bytes, Grant] = {}  # by the hash of the token
        self._anonymous = Grant(is_anonymous=True)
        self.reload()

    def authenticate(self, authorization: str | None) -> Grant:
        """Return the grant for an Authorization header. Raises Rejected for an unknown token."""
        if self._path is None:
            return UNRESTRICTED
        if authorization is None:
            return self._anonymous

        scheme, _, token = authorization.partition(" ")
        grant = self._grants.get(_hash(token.strip()))
        if grant is None or scheme.lower() != "bearer":
            detail = "the token or its header is invalid; send a valid Authorization: Bearer TOKEN"
            raise Rejected(Reason.TOKEN_MISSING, detail)
        return grant

    def in_force(self) -> set[str]:
        """Return the tokens that authenticate() accepts."""
        return {line.token for line in self._lines} - {EVERYONE}

    def reload(self) -> None:
        """Read the file. If it cannot be used, raise ConfigError.

        An invalid file grants nothing new, because a typo such as a line break before the prefix
        can make a line grant too much. But a typo must not keep a leaked token working. So the
        tokens that the file no longer has are revoked, and the others keep their old permissions.
        """
        if self._path is None:
            return

        text = token_file.read(self._path)
        try:
            lines = token_file.parse(text)
        except ConfigError:
            if removed := token_file.find_removed({line.token for line in self._lines}, text):
                self._apply([line for line in self._lines if line.token not in removed])
                self.has_only_revoked = True
            raise
        self._apply(lines)
        self.has_only_revoked = False

    def _apply(self, lines: list[TokenLine]) -> None:
        self._lines = lines
        lines_by_token: dict[str, list[TokenLine]] = defaultdict(list)
        for line in lines:
            lines_by_token[line.token].append(line)
        public_lines = lines_by_token.pop(EVERYONE, [])

        self._grants = {
            _hash(token): _build_grant(own_lines + public_lines, is_anonymous=False)
            for token, own_lines in lines_by_token.items()
        }
        self._anonymous = _build_grant(public_lines, is_anonymous=True)


def _hash(token: str) -> bytes:
    """Hash a token, so that the duration of a lookup reveals nothing about the valid tokens."""
    return hashlib.sha256(token.encode()).digest()


def _build_grant(lines: list[TokenLine], *, is_anonymous: bool) -> Grant:
    prefixes: dict[str, set[str]] = defaultdict(set)
    for line in lines:
        prefixes[line.permission].add(line.prefix)

    readable = prefixes["read"].union(prefixes["write"])
    return Grant(
        read=tuple(sorted(readable)),
        write=tuple(sorted(prefixes["write"])),
        count=tuple(sorted(prefixes["count"])),
        is_anonymous=is_anonymous,
    )
