"""What membership knows about one peer."""

from dataclasses import dataclass
from math import inf

from counter.protocol.messages import Member, State

ACTIVE_STATES = (State.ALIVE, State.SUSPECT)


@dataclass(slots=True, eq=False)
class Peer:
    """A row of the peer table. Only peers.py modifies it. Times are on the monotonic clock.

    Attributes:
        address: The address that the peer advertises.
        state_since: When the peer entered its current state.
        rank: A random number. The reachable peers with the lowest ranks are the neighbors.
        heard_at: When this node last got a message from the peer itself, rather than gossip.
        failing_since: When heartbeats to the peer began to fail; infinity if the last succeeded.
        has_responded: Whether the peer has ever responded at its advertised address.
        fallback_address: A seed address that reaches the peer although `address` does not.
        version: The peer's software version, once known.
    """

    id: str
    address: str
    incarnation: int
    state: State
    state_since: float
    rank: float

    heard_at: float = -inf
    failing_since: float = inf
    has_responded: bool = False
    fallback_address: str = ""
    version: str = ""

    @property
    def is_active(self) -> bool:
        """Whether the peer is alive or suspect, and so takes part in replication."""
        return self.state in ACTIVE_STATES

    @property
    def is_failing(self) -> bool:
        """Whether this node's last heartbeat to the peer failed."""
        return self.failing_since < inf

    @property
    def is_reachable(self) -> bool:
        """Whether the peer is active and not failing."""
        return self.state in ACTIVE_STATES and self.failing_since == inf

    @property
    def was_heard(self) -> bool:
        """Whether this node knows the peer first-hand rather than only from gossip."""
        return self.heard_at > -inf

    @property
    def dial_address(self) -> str:
        """The address to send requests to."""
        return self.fallback_address or self.address

    def to_member(self, now: float) -> Member:
        """Return the peer's entry for a member list."""
        down_s = 0 if self.is_active else max(0, round(now - self.state_since))
        return Member(self.id, self.address, self.incarnation, self.state, down_s)
