"""Seeds that are load balancers.

A load balancer passes each heartbeat to one of the nodes behind it, and nobody knows how many there
are. So after a response through a load balancer, a node may send another heartbeat at once, which
may reach a node that it has not met.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from counter.cluster.transport import RoundTrip

# The chance of sending another heartbeat. A joining node sends 20 on average, because it has to
# find a node with the counts before it concludes that the cluster is new. Any other node sends 2.
REPEAT_CHANCE_WHILE_JOINING = 0.95
REPEAT_CHANCE = 0.5


@dataclass(frozen=True)
class BalancerExplorer:
    """Looks for more nodes behind a load balancer. Thread-safe."""

    send_heartbeat: Callable[[str], None]
    random: Random

    def explore(self, trip: RoundTrip) -> None:
        """Perhaps repeat a heartbeat, if the node that responded has another address."""
        if trip.response.sender.address == trip.address:
            return
        chance = REPEAT_CHANCE if trip.request.has_joined else REPEAT_CHANCE_WHILE_JOINING
        if self.random.random() < chance:
            self.send_heartbeat(trip.address)
