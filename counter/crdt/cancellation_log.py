"""The log of cancellations, from which peers and the data file read only what is new.

Any node can detect a duplicate, so a cancellation belongs to no replica, and version vectors do
not cover it. Each node numbers the cancellations in the order in which it has learned of them.
A peer that has read this log up to position 12 is sent 13 onwards. A peer whose own log has the
same digest is sent nothing, because it has the same cancellations in some order.
"""

import hashlib
import marshal
import math
from array import array
from bisect import bisect_left, bisect_right
from typing import NamedTuple

from .changes import Cancellation
from .containers import ExpiryQueue, HashIndex, Interval
from .identifiers import IncrementId
from .windows import expiry_time


class LogSummary(NamedTuple):
    """Identifies the contents of a cancellation log.

    Attributes:
        end: The position of the latest addition. Positions start at 1 and are never reused.
        checksum: The XOR of the cancellations' 64-bit hashes, which ignores their order.
    """

    end: int
    checksum: int

    @property
    def digest(self) -> str:
        """The checksum as it appears in peer messages."""
        return f"{self.checksum:016x}"


class CancellationLog:
    """A set of cancellations in the order this process learned of them. Not thread-safe.

    A cancellation lives as long as any counter in its batch, because an old data file can
    bring the duplicate back at any time.

    Attributes:
        summary: Replaced on every change, so any thread may read it without a lock.
    """

    def __init__(self) -> None:
        self.summary = LogSummary(end=0, checksum=0)
        self._packed: list[bytes] = []  # serializing saves three quarters of the memory
        self._positions = array("q")  # the log position of each item in _packed
        self._by_cancelled_id = HashIndex()
        self._expiring_positions: ExpiryQueue[int] = ExpiryQueue()

    def __len__(self) -> int:
        return len(self._packed)

    def add(self, cancellation: Cancellation) -> bool:
        """Append a cancellation unless it is already present. Return whether it was new."""
        if cancellation.kept in self.kept_instead_of(cancellation.cancelled):
            return False
        packed = marshal.dumps(tuple(cancellation))
        end, checksum = self.summary
        position = end + 1
        self.summary = LogSummary(position, checksum ^ _hash_cancellation(cancellation))
        self._packed.append(packed)
        self._positions.append(position)
        self._by_cancelled_id.add(cancellation.cancelled, packed)
        expires_at = max(expiry_time(counter) for counter, _ in cancellation.batch)
        if expires_at < math.inf:
            self._expiring_positions.add(expires_at, position)
        return True

    def kept_instead_of(self, increment_id: IncrementId) -> list[IncrementId]:
        """Return the `kept` id of each cancellation that cancels this id."""
        candidates = map(_unpack, self._by_cancelled_id.candidates(increment_id))
        return [candidate.kept for candidate in candidates if candidate.cancelled == increment_id]

    def after(self, position: int, limit: float = math.inf) -> tuple[list[Cancellation], int]:
        """Return the cancellations after `position`, and the position to continue from.

        The page ends once its batches add up to `limit` counters.
        """
        page: list[Cancellation] = []
        for index in range(bisect_right(self._positions, position), len(self._packed)):
            if limit <= 0:
                return page, self._positions[index] - 1
            page.append(_unpack(self._packed[index]))
            limit -= len(page[-1].batch)
        return page, self.summary.end

    def expire(self, deadlines: Interval, limit: int) -> list[Cancellation]:
        """Remove and return up to `limit` cancellations whose windows have all expired."""
        expired = []
        for position in self._expiring_positions.pop_due(deadlines, limit):
            index = bisect_left(self._positions, position)
            del self._positions[index]
            packed = self._packed.pop(index)
            cancellation = _unpack(packed)
            self._by_cancelled_id.remove(cancellation.cancelled, packed)
            end, checksum = self.summary
            self.summary = LogSummary(end, checksum ^ _hash_cancellation(cancellation))
            expired.append(cancellation)
        return expired


def _unpack(packed: bytes) -> Cancellation:
    return Cancellation._make(marshal.loads(packed))


def _hash_cancellation(cancellation: Cancellation) -> int:
    return int.from_bytes(hashlib.sha256(cancellation.storage_key.encode()).digest()[:8], "big")
