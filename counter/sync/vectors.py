"""Comparisons of version vectors, each of which stands for a set of increments."""

from collections.abc import Collection

from counter.crdt.changes import VersionVector
from counter.crdt.identifiers import Replica


def covers(vector: VersionVector, other: VersionVector) -> bool:
    """Return whether `vector` includes every increment that `other` does."""
    return all(vector.get(replica, 0) >= sequence for replica, sequence in other.items())


def union(vector: VersionVector, other: VersionVector) -> dict[Replica, int]:
    """Return the increments that either vector includes."""
    ahead = {replica: end for replica, end in other.items() if end > vector.get(replica, 0)}
    return {**vector, **ahead}


def intersect(vector: VersionVector, others: Collection[VersionVector]) -> VersionVector:
    """Return the increments of `vector` that all of `others` include too."""
    return {replica: min(each.get(replica, 0) for each in (vector, *others)) for replica in vector}


def count_missing(vector: VersionVector, others: Collection[VersionVector]) -> int:
    """Return the number of increments in `vector` that none of `others` includes."""
    missing = 0
    for replica, sequence in vector.items():
        furthest = max((other.get(replica, 0) for other in others), default=0)
        missing += max(0, sequence - furthest)
    return missing
