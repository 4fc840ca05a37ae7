"""Bearer tokens for clients (--token-file, RFC 6750).

Each line of the file is `read TOKEN` or `write TOKEN [PREFIX]`. A prefix limits writes to
counters whose names start with it.
"""

import hashlib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from counter.http.protocol import HttpError
from counter.runtime.credentials import read_private_file

TOKEN = re.compile(r"[A-Za-z0-9._~+/-]{1,512}=*\Z")
AUTHORIZATION = re.compile(r"bearer +([A-Za-z0-9._~+/-]+=*)\Z", re.IGNORECASE)


@dataclass(frozen=True)
class Grant:
    """The permissions of one token."""

    token_hash: str
    may_write: bool
    prefix: str  # writable counter names start with this

    def check_write(self, names: Iterable[str]) -> None:
        """Raise HttpError unless the client may change these counters."""
        if not self.may_write:
            raise HttpError(403, "this token is read-only", problem_type="not-allowed")
        for name in names:
            if not name.startswith(self.prefix):
                detail = f"this token can only change counters that start with {self.prefix}"
                raise HttpError(403, detail, problem_type="not-allowed")

    def check_admin(self) -> None:
        """Raise HttpError unless the client may change the cluster's membership."""
        if not self.may_write or self.prefix:
            detail = "this request requires a write token without a prefix"
            raise HttpError(403, detail, problem_type="not-allowed")

    def scope_key(self, key: str) -> str:
        """Make an idempotency key private to this token.

        Otherwise one client could replay another's request and see its result.
        """
        if self is FULL_ACCESS:
            return key
        return hash_text(f"{self.token_hash} {key}")


# Applies when no token is required.
FULL_ACCESS = Grant(token_hash="", may_write=True, prefix="")


class Tokens:
    """The tokens in the file at `path`. An empty path disables authentication."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._grants: dict[str, Grant] = {}  # keyed by token hash

    def read(self) -> None:
        """Load or reload the file.

        Raises:
            ValueError: The file is invalid. The previous tokens remain in effect.
        """
        text = read_private_file(self._path).decode(errors="replace")
        grants: dict[str, Grant] = {}
        for number, line in enumerate(text.splitlines(), start=1):
            if line.strip():
                location = f"{self._path}, line {number}"
                grant = parse_grant(line.split(), location)
                if grants.setdefault(grant.token_hash, grant) != grant:
                    raise ValueError(f"{location}: token already listed with other permissions")
        if not grants:
            raise ValueError(f"{self._path} has no tokens; write lines such as: read TOKEN")
        self._grants = grants

    def find_grant(self, headers: Mapping[str, str]) -> Grant | None:
        """Return a request's permissions, or None if its headers carry no valid token."""
        if not self._path:
            return FULL_ACCESS
        match = AUTHORIZATION.match(headers.get("authorization", ""))
        if match is None:
            return None
        # Looking up a hash leaks nothing about the tokens through timing.
        return self._grants.get(hash_text(match[1]))

    def require_grant(self, headers: Mapping[str, str]) -> Grant:
        """Return a request's permissions. Raises HttpError if it has no valid token."""
        grant = self.find_grant(headers)
        if grant is None:
            detail = "a valid token is required: send Authorization: Bearer TOKEN"
            challenge = ("WWW-Authenticate", 'Bearer realm="counter"')
            raise HttpError(401, detail, (challenge,), problem_type="token-missing")
        return grant


def parse_grant(words: list[str], location: str) -> Grant:
    """Parse one line of the token file. Raises ValueError, prefixed with `location`."""
    prefix = ""
    match words:
        case ["read", token]:
            may_write = False
        case ["write", token]:
            may_write = True
        case ["write", token, prefix]:
            may_write = True
        case _:
            raise ValueError(f"{location}: expected read TOKEN or write TOKEN [PREFIX]")
    if not TOKEN.match(token):
        raise ValueError(
            f"{location}: a token must be 1 to 512 characters from A-Z a-z 0-9 . _ ~ + / -"
        )
    return Grant(hash_text(token), may_write, prefix)


def hash_text(text: str) -> str:
    """Return the SHA-256 digest of a string in hexadecimal."""
    return hashlib.sha256(text.encode()).hexdigest()
