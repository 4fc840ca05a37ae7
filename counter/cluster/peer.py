"""The data about each peer, which membership, replication and the API share."""

from dataclasses import dataclass, field
from math import inf

from counter.cluster.messages import LEFT, Member
from counter.crdt.identifiers import Dot, Replica


@dataclass(slots=True, eq=False)
class Peer:
    """The data about one peer.  Only Members changes it; all other code only reads it.

    Times come from the monotonic clock of this node.
    """

    member: Member
    heard_at: float  # when the latest message from the peer arrived, or the first news of it
    deadline: float = inf  # a suspect is lost then, unless it refutes the suspicion
    lost: bool = False
    ready: bool = False  # whether clients can rely on its counts
    nonce: str = ""  # for the next request to it; "" if it has never answered
    version: str = ""
    ahead_s: float = 0.0  # its wall clock minus the one of this node, once it has answered

    # How much it holds of the replicas that this node writes to.
    confirmed: dict[Replica, int] = field(default_factory=dict)
    gave_all_at: float = -inf  # this node has everything that the peer held at that time
    has_all_at: float = -inf  # the peer has everything that this node held at that time

    @property
    def active(self) -> bool:
        return not self.lost and self.member.state < LEFT

    def has(self, dot: Dot, since: float) -> bool:
        """Return whether the peer holds an increment.

        `since` is a time at which this node held it already.
        """
        replica, sequence = dot
        return self.confirmed.get(replica, 0) >= sequence or self.has_all_at >= since
