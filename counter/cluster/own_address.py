"""Works out the address that this node advertises to its peers.

That is --advertise, or else --host with the port. But a node that listens on all interfaces has
several addresses. It adopts the one that routes to the first peer that responds. Until then, it
guesses anew for every message, because the network may not be up yet.
"""

from counter.config import Config
from counter.process import addresses


class OwnAddress:
    """This node's HOST:PORT. It needs no lock: if threads race, any of their results will do.

    Attributes:
        adopted: The address, or None while this node is still guessing.
    """

    def __init__(self, config: Config) -> None:
        self.adopted = config.advertise
        self._host = config.host
        self._port = config.port
        self._guess: str | None = None

    def set_port(self, port: int) -> None:
        """Use the port that was actually bound."""
        self._port = port
        if self.adopted is None and not addresses.is_wildcard(self._host):
            self.adopted = addresses.join_address(self._host, port)

    def advertise_to(self, peer_address: str) -> str:
        """Return the address to put in a message for a peer."""
        if self.adopted is not None:
            return self.adopted

        self._guess = self._towards(peer_address) or self._guess
        return self._guess or addresses.join_address("127.0.0.1", self._port)

    def record_call(self, called_address: str) -> None:
        """Guess this node's address from the HOST:PORT that a peer on another machine has called.

        The usual guess comes from the route to the peer. But a peer that lacks --host advertises
        127.0.0.1, so this node would guess 127.0.0.1 too, and neither could sync with the other.
        """
        if self.adopted is not None or self._guess is not None:
            return
        is_on_this_machine = self._towards(called_address) == called_address
        if is_on_this_machine:  # Otherwise the peer has called a proxy or a forwarded port.
            self._guess = called_address

    def record_response(self, peer_address: str) -> None:
        """If this node has no address yet, adopt the one that routes to a peer that responded."""
        if self.adopted is None:
            self.adopted = self._towards(peer_address)

    def _towards(self, peer_address: str) -> str | None:
        """Return our HOST:PORT on the route to a peer, or None if it is a loopback address."""
        host = addresses.local_host_towards(peer_address)
        return None if addresses.is_loopback(host) else addresses.join_address(host, self._port)
