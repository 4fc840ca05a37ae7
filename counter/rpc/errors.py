"""The ways in which a request to a peer can fail."""


class PeerError(Exception):
    """A request to a peer failed. It may or may not have been processed."""


class PeerDown(PeerError):
    """The connection was refused: the machine is up, but no node listens on that port."""


class WrongNode(PeerError):
    """A different node has responded at the address, and has declined the request."""


class PeerRejected(PeerError):
    """The two nodes disagree on the secret, cluster name, certificates or protocol version."""
