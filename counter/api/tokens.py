"""The tokens of clients (--token-file).

Each line of the file is `read TOKEN` or `write TOKEN [PREFIX]`.  With a prefix, the client may
only change counters whose names begin with it.
"""

import hashlib
import re
from collections.abc import Iterable
from typing import NamedTuple

from counter.http.http1 import HttpError, Request
from counter.runtime.files import read_private_file

TOKEN = re.compile(r"[A-Za-z0-9._~+/-]{1,512}=*\Z")
AUTHORIZATION = re.compile(r"bearer +([A-Za-z0-9._~+/-]+=*)\Z", re.IGNORECASE)


class Grant(NamedTuple):
    """The rights of a client: one line of the token file."""

    token_hash: str
    may_write: bool
    prefix: str  # of the counters that the client may change

    def check(self, names: Iterable[str]) -> None:
        """Raise HttpError unless the client may change these counters."""
        if not self.may_write:
            raise HttpError(403, "this token is only for reading", cause="not-allowed")
        for name in names:
            if not name.startswith(self.prefix):
                detail = (
                    f"this token may change only counters whose names begin with {self.prefix}"
                )
                raise HttpError(403, detail, cause="not-allowed")

    def make_private_key(self, key: str) -> str:
        """Return a form of an idempotency key that no other client can use.

        Otherwise a client could repeat the request of another one, and see its result.
        """
        if self is EVERYTHING:
            return key
        return hash_text(f"{self.token_hash} {key}")


# The rights of every client if there is no token file.
EVERYTHING = Grant(token_hash="", may_write=True, prefix="")


class Tokens:
    """The tokens in a file.  Without a path, no client needs a token."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._grants: dict[str, Grant] = {}  # by the hash of the token

    def read(self) -> None:
        """Read the file.

        Raises ValueError, with a message for the operator, if the file cannot be used.  Then
        the former tokens stay valid.
        """
        text = read_private_file(self._path).decode(errors="replace")
        grants = {}
        for number, line in enumerate(text.splitlines(), start=1):
            if line.strip():
                grant = parse_grant(line.split(), f"{self._path}, line {number}")
                grants[grant.token_hash] = grant
        if not grants:
            raise ValueError(f"{self._path} has no tokens; write lines such as: read TOKEN")
        self._grants = grants

    def find_grant(self, request: Request) -> Grant | None:
        """Return the rights of a client, or None if it has not sent a valid token."""
        if not self._path:
            return EVERYTHING
        match = AUTHORIZATION.match(request.headers.get("authorization", ""))
        if match is None:
            return None
        # The time for finding a hash tells nothing about the tokens.
        return self._grants.get(hash_text(match[1]))

    def require_grant(self, request: Request) -> Grant:
        """Return the rights of a client.  Raises HttpError if it has no valid token."""
        grant = self.find_grant(request)
        if grant is None:
            detail = "this needs a valid token in the header Authorization: Bearer TOKEN"
            headers = [("WWW-Authenticate", 'Bearer realm="counter"')]
            raise HttpError(401, detail, headers, cause="token-missing")
        return grant


def parse_grant(words: list[str], place: str) -> Grant:
    """Return the grant in a line.  Raises ValueError, with its place in the file."""
    role = words[0]
    if (role, len(words)) not in (("read", 2), ("write", 2), ("write", 3)):
        raise ValueError(f"{place}: a line is read TOKEN, or write TOKEN [PREFIX]")
    token = words[1]
    prefix = "".join(words[2:])
    if not TOKEN.match(token):
        raise ValueError(
            f"{place}: a token has 1 to 512 of the characters A-Z a-z 0-9 . _ ~ + / -"
        )
    return Grant(hash_text(token), may_write=role == "write", prefix=prefix)


def hash_text(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
