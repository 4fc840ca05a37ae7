"""What peers.py builds on. Only the first file is needed to follow it.

view.py           Peer and PeerView: what this node knows about the others
seeds.py          the entries of --peers, and who has responded at their addresses
resolver.py       when to look the seeds up in DNS
balancers.py      seeds that are load balancers
reachability.py   which address leads to which peer, despite NAT and restarts
outdated.py       the members in a data file that has not been used for days
clocks.py         whether this node's clock agrees with those of its peers
"""

from .clocks import CheckedClock
from .seeds import Seeds

__all__ = ["CheckedClock", "Seeds"]
