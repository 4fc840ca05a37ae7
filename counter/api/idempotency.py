"""The Idempotency-Key header, which carries an ordinary key or a session's request number."""

import re

from counter.api.tokens import Grant
from counter.crdt.changes import MAX_KEY_LENGTH
from counter.crdt.identifiers import REPLICA, Key, SessionKey
from counter.http.protocol import HttpError

KEY = re.compile(rf'(?!""\Z)("?)([!-~]{{1,{MAX_KEY_LENGTH}}})\1')  # optionally quoted
# The prefix is specific enough that a key such as "session:42" remains an ordinary one.
SESSION_PREFIX = re.compile(r"session:([0-9a-f]{32})/")
SESSION_KEY = re.compile(
    rf"{SESSION_PREFIX.pattern}({REPLICA.pattern})/([1-9][0-9]{{0,17}})(?:/([0-9]{{1,12}}))?"
)
UUID7 = re.compile(
    r"([0-9a-f]{8})-([0-9a-f]{4})-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", re.IGNORECASE
)


def parse_key(header: str, grant: Grant, not_before: float) -> Key:
    """Return the key in an Idempotency-Key header, scoped to the client's token.

    Raises:
        HttpError: The key is malformed, or it embeds a Unix time earlier than `not_before`,
            in which case a retry might no longer be recognized.
    """
    match = KEY.fullmatch(header)
    if match is None:
        raise HttpError(400, "Idempotency-Key must be 1 to 255 visible ASCII characters")
    key = match[2]
    if match := SESSION_KEY.fullmatch(key):
        session_id, home, number, created_at = match.groups()
        if created_at and int(created_at) + 1 < not_before:  # the client rounds the time down
            raise _too_old()
        return SessionKey(f"{grant.scope_key(session_id)[:32]}/{home}", int(number))
    if SESSION_PREFIX.match(key):
        detail = (
            "a session key must be session:ID/HOME/NUMBER or session:ID/HOME/NUMBER/TIME;"
            " HOME is the first 18 characters of an increment id and NUMBER starts at 1"
        )
        raise HttpError(400, detail)
    match = UUID7.fullmatch(key)  # starts with Unix time in milliseconds (RFC 9562)
    if match and int(match[1] + match[2], 16) / 1000 < not_before:
        raise _too_old()
    return grant.scope_key(key)


def _too_old() -> HttpError:
    detail = "the time in this idempotency key is older than --idempotency-window"
    return HttpError(400, detail, problem_type="key-too-old")
