"""What peers.py builds on. Only the first file is needed to follow it.

table.py          Peer and PeerTable: what this node knows about the others
seeds.py          the entries of --peers, and who has responded at their addresses
resolver.py       when to look the seeds up in DNS
reachability.py   which address leads to which peer, despite NAT and restarts
outdated.py       the members in a data file that has not been used for days
clocks.py         whether this node's clock agrees with those of its peers
"""
