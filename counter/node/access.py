"""Tokens and their permissions.

Without --token-file, anyone who can connect may do anything. With a token file, a caller may do
only what the lines of the file grant. Each line has a permission, a token and an optional prefix:

    write 9f86d0                  # This token may read and change every counter.
    write 5ac0f8 shop/            # This token may read and change the counters under shop/.
    read  e3b0c4 tokens/acme/     # This token may only read.
    count -      views/@1d        # Anyone may add 1 to a daily counter under views/.
"""

import hashlib
import re
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from counter.config import Config
from counter.errors import ConfigError, Reason, Rejected
from counter.model.names import Name, parse_suffix
from counter.process.system import is_loopback

PERMISSIONS = ("read", "write", "count")
EVERYONE = "-"  # In place of a token, this grants a permission to all callers.
ALL_COUNTERS = ""  # Every name starts with the empty prefix.
# Within a line, a comment needs white space around its #, because #tag and c#/ are valid prefixes.
COMMENT = re.compile(r"^\s*#.*|\s#(\s.*|$)")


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


@dataclass(frozen=True)
class TokenLine:
    permission: str
    token: str
    prefix: str = ALL_COUNTERS


class Tokens:
    """The tokens in --token-file, whose `path` is None without that option. Thread-safe."""

    def __init__(self, path: str | None) -> None:
        self._path = path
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

    def reload(self) -> None:
        """Read the file. If it cannot be used, keep the previous tokens and raise ConfigError."""
        if self._path is None:
            return

        lines_by_token: dict[str, list[TokenLine]] = defaultdict(list)
        for line in _read_token_file(self._path):
            lines_by_token[line.token].append(line)
        public_lines = lines_by_token.pop(EVERYONE, [])

        self._grants = {
            _hash(token): _build_grant(lines + public_lines, is_anonymous=False)
            for token, lines in lines_by_token.items()
        }
        self._anonymous = _build_grant(public_lines, is_anonymous=True)


def describe_open_access(config: Config) -> str | None:
    """Return a warning if other machines can use this node without a token, or else None.

    Such a node still starts, because clusters from before 5.2 must be able to upgrade.
    """
    if is_loopback(config.host) or config.token_file or config.insecure:
        return None
    return (
        "lets anyone on the network read, change and delete every counter; give your clients a"
        " token and then add --token-file, or add --insecure if you trust the network"
    )


def _hash(token: str) -> bytes:
    """Hash a token, so that the duration of a lookup reveals nothing about the valid tokens."""
    return hashlib.sha256(token.encode()).digest()


def _read_token_file(path: str) -> list[TokenLine]:
    """Return the lines of a token file, without comments and blank lines. Raises ConfigError."""
    try:
        text = Path(path).read_text("utf-8-sig")
    except (OSError, UnicodeError) as error:
        raise ConfigError(f"cannot read --token-file: {error}") from None

    if re.fullmatch(r"\s*[^\s#]+\s*", text) and text.strip() not in PERMISSIONS:
        raise ConfigError(
            "--token-file or COUNTER_TOKEN_FILE has only a token, like the file of a client;"
            " a node needs lines such as: read TOKEN"
        )

    lines = []
    for number, line in enumerate(text.splitlines(), start=1):
        words = COMMENT.sub("", line).split()
        if not words:
            continue
        try:
            lines.append(_parse_line(words))
        except ValueError as error:
            raise ConfigError(f"--token-file, line {number}: {error}") from None

    if not lines:
        raise ConfigError("--token-file has no tokens; write lines such as: read TOKEN")
    return lines


def _parse_line(words: list[str]) -> TokenLine:
    """Parse the words of one line. Raises ValueError."""
    if len(words) not in (2, 3) or words[0] not in PERMISSIONS:
        raise ValueError("expected read, write or count, then TOKEN and an optional PREFIX")
    line = TokenLine(*words)

    _, at_sign, suffix = line.prefix.partition("@")
    if at_sign:
        if line.permission != "count":
            raise ValueError(
                f"a {line.permission} prefix covers all windows, so leave out the @ and what"
                " follows"
            )
        parse_suffix(suffix)  # Report a malformed suffix now, and not on the first request.
    return line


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
