"""Idempotency keys and sessions.

Every node stores an ordinary key for its whole TTL. A session is a numbered series of keys
that occupies a single record. It is bound to one node's replica, called its *home*, where each
request's record overwrites the previous one.

Sending number N tells the cluster to cancel any lower number that another replica counted. A
session may therefore advance only if its request was counted at home or not at all. In every
other case it is abandoned, and its last key remains valid for retries.
"""

import hashlib
import re
import secrets
import threading
import time
from collections import deque
from dataclasses import dataclass, field, replace

MAX_IDLE_SESSIONS = 1024  # per node
REPLICA_LENGTH = len("00000000-0000-8000")
TIMED_KEY = re.compile(r"timed:[0-9a-f]{32}/([0-9]{1,12})")


def new_key(now: float | None = None) -> str:
    """Return a new idempotency key that contains the time of its creation.

    Nodes reject it once it is older than its TTL, when a retry could otherwise count twice.

    Args:
        now: The Unix time to embed. Defaults to the local clock.
    """
    return f"timed:{secrets.token_hex(16)}/{int(time.time() if now is None else now)}"


def part_key(key: str, index: int) -> str:
    """Return the key for one part of a split batch: KEY, KEY.1, KEY.2 and so on.

    The parts of a timed key get timed keys, or nodes would not check their age.
    """
    if index == 0:
        return key
    numbered = f"{key}.{index}"
    if timed := TIMED_KEY.fullmatch(key):
        return f"timed:{hashlib.sha256(numbered.encode()).hexdigest()[:32]}/{timed[1]}"
    return numbered


def replica_of(increment_id: str) -> str:
    """Return the replica that counted an increment: the first three groups of its UUID."""
    return increment_id[:REPLICA_LENGTH]


@dataclass(frozen=True)
class Session:
    """A numbered series of idempotency keys, and the number that its next request will use.

    Attributes:
        home: The id of the replica that the session is bound to.
        id: 32 random hex digits.
        number: The number of the next request.
    """

    home: str
    id: str = field(default_factory=lambda: secrets.token_hex(16))
    number: int = 1

    def key(self, now: float) -> str:
        """Return the idempotency key for a request created at Unix time `now`."""
        return f"session:{self.id}/{self.home}/{self.number}/{int(now)}"

    def advance(self) -> "Session":
        """Return a copy of the session with the next request number."""
        return replace(self, number=self.number + 1)


class SessionPool:
    """The idle sessions of one node. A session has at most one request in flight."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards _idle
        self._idle: deque[Session] = deque(maxlen=MAX_IDLE_SESSIONS)

    def take(self) -> Session | None:
        """Remove and return the most recently used session, or None if there is none."""
        with self._lock:
            return self._idle.pop() if self._idle else None

    def put(self, session: Session) -> None:
        """Make a session available for the next request."""
        with self._lock:
            self._idle.append(session)
