"""How a data file stores the node's peers, and the ids that the node itself has had.

A node generates a new id at every start. After a restart it needs its peers, in order to contact
them, and its own earlier ids, in order to tell the cluster that those runs have ended; see
cluster/incarnations.py. The file has only one list for both, Meta.members. In that list, an entry
without an address stands for one of the node's own ids:

    id    address
    b     box2:8080    a peer
    c     box3:8080    a peer
    a1                 an earlier run of this node
    a2                 the run that saved the file
"""

from counter.cluster.protocol import Member

NO_ADDRESS = ""  # The peer table has no entry without an address, so this is never a peer's.


def pack(peers: list[Member], own: Member, previous_ids: list[str]) -> list[Member]:
    """Return the list to save, given the entries of a node's peers and its `own` entry."""
    if not peers:
        return []  # No peer knows this node's ids, so there will be nothing to tell.
    own_ids = [*previous_ids, own.id]
    return peers + [own._replace(id=id, address=NO_ADDRESS) for id in own_ids]


def unpack(saved: list[Member]) -> tuple[list[Member], list[str]]:
    """Return the peers in a saved list, and the ids of the node that saved it, oldest first."""
    peers = [member for member in saved if member.address != NO_ADDRESS]
    own_ids = [member.id for member in saved if member.address == NO_ADDRESS]
    return peers, own_ids
