"""The entries of --peers, the addresses that they resolve to, and who has responded there.

Say the seed `nodes:8080` resolves to 10.0.0.1 and 10.0.0.2, and only the first has responded. That
address is *found*. The seed is still *missing*, with 10.0.0.2 left to try. An address that leads
to this node itself is never missing.
"""

import threading
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from itertools import chain

from counter.addresses import split_address
from counter.rpc.client import Target
from counter.rpc.errors import PeerDown, PeerError


@dataclass(frozen=True)
class Contact:
    """What this node has found at one address of a seed."""

    node_id: str = ""  # of the last node that responded
    is_refused: bool = False  # whether the last connection was refused


class Seeds:
    """The seeds and their addresses. Thread-safe.

    Args:
        names: Each is HOST:PORT.
        own_id: This node's id.
        resolve: Returns the IP:PORT addresses of a name, or none if DNS fails.
    """

    def __init__(
        self, names: Iterable[str], own_id: str, resolve: Callable[[str], list[str]]
    ) -> None:
        self._own_id = own_id
        self._resolve = resolve
        self._lock = threading.Lock()  # guards changes to the dicts below
        self._addresses: dict[str, list[str]] = {name: [] for name in names}
        self._contacts: dict[str, Contact] = {}  # keyed by address
        self._has_led_to_a_peer = False

    def resolve(self, name: str) -> None:
        """Look up a seed. If that fails, it keeps its previous addresses."""
        if addresses := self._resolve(name):
            with self._lock:
                self._addresses[name] = addresses
                current = chain.from_iterable(self._addresses.values())
                self._contacts = {each: self._contacts.get(each, Contact()) for each in current}

    def record_success(self, responder: Target) -> None:
        """Record which node has responded at an address, if that belongs to a seed."""
        with self._lock:
            if responder.address in self._contacts:
                self._contacts[responder.address] = Contact(responder.id)
                self._has_led_to_a_peer |= responder.id != self._own_id

    def record_failure(self, address: str, error: PeerError) -> None:
        """Record a failed attempt to join at an address, if that belongs to a seed."""
        with self._lock:
            if old := self._contacts.get(address):
                # If it led to this node before, it must be a balancer that leads elsewhere too.
                node_id = "" if old.node_id == self._own_id else old.node_id
                self._contacts[address] = Contact(node_id, isinstance(error, PeerDown))

    def found_addresses(self, nodes: Collection[Target]) -> list[str]:
        """Return the addresses that lead to one of these nodes."""
        ids = {node.id for node in nodes}
        addresses = {node.address for node in nodes}
        contacts = self._contacts.items()
        return [at for at, contact in contacts if contact.node_id in ids or at in addresses]

    def may_include(self, address: str) -> bool:
        """Return whether an address belongs to a seed, or could once all of them are resolved."""
        return address in self._contacts or not all(self._addresses.values())

    def responsive_addresses(self) -> list[str]:
        """Return the addresses at which any node has responded, including this one."""
        return [address for address, contact in self._contacts.items() if contact.node_id]

    def unreached(self) -> list[str]:
        """Return the seeds other than this node, unless one of them has ever led to a peer."""
        return [] if self._has_led_to_a_peer else list(self._remaining(()))

    def missing(self, nodes: Collection[Target]) -> dict[str, list[str]]:
        """Return the seeds that lead neither here nor to these nodes, with addresses to try."""
        return self._remaining(self.found_addresses(nodes))

    def are_all_down(self) -> bool:
        """Return whether every seed other than this node refuses connections."""
        refused = [address for address, contact in self._contacts.items() if contact.is_refused]
        return not self._remaining(refused)

    def server_name(self, address: str) -> str:
        """Return the host name of the first seed that resolves to an address, or else its host."""
        names = (name for name, addresses in self._addresses.items() if address in addresses)
        host, _ = split_address(next(names, address))
        return host

    def _remaining(self, done: Collection[str]) -> dict[str, list[str]]:
        """Return the seeds that are unresolved or have addresses besides `done` and our own."""
        own = [at for at, contact in self._contacts.items() if contact.node_id == self._own_id]
        remaining = {}
        for name, addresses in self._addresses.items():
            others = [each for each in addresses if each not in done and each not in own]
            # A name such as localhost has IPv4 and IPv6 addresses, but its nodes may listen on
            # only one family. It remains only if neither family is complete.
            if _families(others) == _families(addresses):
                remaining[name] = others
        return remaining


def _families(addresses: Iterable[str]) -> set[str]:
    return {"IPv6" if address.startswith("[") else "IPv4" for address in addresses}
