"""Seeds that are load balancers.

A load balancer passes each heartbeat to one of the nodes behind it, and nobody knows how many there
are. So after a response through a load balancer, a node may send another heartbeat at once, which
may reach a node that it has not met.
"""

from random import Random

from counter.cluster.transport import RoundTrip

# The chance of sending another heartbeat. A joining node sends 20 on average, because it has to
# find a node with the counts before it concludes that the cluster is new. Any other node sends 2.
REPEAT_CHANCE_WHILE_JOINING = 0.95
REPEAT_CHANCE = 0.5


def should_ask_again(trip: RoundTrip, random: Random) -> bool:
    """Return whether to send another heartbeat to the address of a round trip at once."""
    is_load_balancer = trip.response.sender.address != trip.address
    if not is_load_balancer:
        return False
    chance = REPEAT_CHANCE if trip.request.has_joined else REPEAT_CHANCE_WHILE_JOINING
    return random.random() < chance
