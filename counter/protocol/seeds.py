"""The entries of --peers, the addresses that they resolve to, and who has responded there."""

import threading
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace

from counter.protocol.errors import PeerDown, PeerError
from counter.protocol.rpc import Target
from counter.runtime.addresses import split_address


@dataclass(frozen=True)
class Contact:
    """What this node has found at one address of a seed."""

    node_id: str = ""  # of the last node that responded
    is_refused: bool = False  # whether the last connection was refused


class Seeds:
    """The seeds and their addresses. Thread-safe.

    A seed is *missing* from some nodes if it leads neither to one of them nor to this node.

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
        self._lock = threading.Lock()  # guards _contacts
        self._contacts: dict[str, dict[str, Contact]] = {name: {} for name in names}  # by address

    def resolve(self, name: str) -> None:
        """Look up a seed. If that fails, it keeps its previous addresses."""
        if addresses := self._resolve(name):
            with self._lock:
                old = self._contacts[name]
                self._contacts[name] = {each: old.get(each, Contact()) for each in addresses}

    def record_success(self, responder: Target) -> None:
        """Record which node has responded at an address, if that belongs to a seed."""
        self._update(responder.address, lambda _: Contact(responder.id))

    def record_failure(self, address: str, error: PeerError) -> None:
        """Record a failed attempt to join at an address, if that belongs to a seed."""
        self._update(address, lambda old: replace(old, is_refused=isinstance(error, PeerDown)))

    def _update(self, address: str, change: Callable[[Contact], Contact]) -> None:
        with self._lock:
            for contacts in self._contacts.values():
                if address in contacts:
                    contacts[address] = change(contacts[address])

    def found_addresses(self, nodes: Collection[Target]) -> list[str]:
        """Return the addresses that lead to one of these nodes."""
        ids = {node.id for node in nodes}
        addresses = {node.address for node in nodes}
        return self._select(lambda at, contact: contact.node_id in ids or at in addresses)

    def missing_addresses(self, name: str, nodes: Collection[Target]) -> list[str]:
        """Return the addresses of one seed that are missing from these nodes."""
        return self._remaining(self.found_addresses(nodes)).get(name, [])

    def missing_names(self, nodes: Collection[Target]) -> list[str]:
        """Return the seeds that have no address, or one that is missing from these nodes."""
        return list(self._remaining(self.found_addresses(nodes)))

    def are_all_down(self) -> bool:
        """Return whether every seed other than this node refuses connections."""
        return not self._remaining(self._select(lambda _, contact: contact.is_refused))

    def server_name(self, address: str) -> str:
        """Return the host name of the first seed that resolves to an address, or else its host."""
        with self._lock:
            names = [name for name, contacts in self._contacts.items() if address in contacts]
        host, _ = split_address(names[0] if names else address)
        return host

    def _select(self, matches: Callable[[str, Contact], bool]) -> list[str]:
        with self._lock:
            return [
                address
                for contacts in self._contacts.values()
                for address, contact in contacts.items()
                if matches(address, contact)
            ]

    def _remaining(self, done: Collection[str]) -> dict[str, list[str]]:
        """Return the seeds that are not accounted for by `done`, with their other addresses."""
        remaining = {}
        with self._lock:
            for name, contacts in self._contacts.items():
                addresses = [
                    address
                    for address, contact in contacts.items()
                    if address not in done and contact.node_id != self._own_id
                ]
                # A name such as localhost has IPv4 and IPv6 addresses, but its nodes may listen
                # on only one family. It remains only if neither family is complete.
                if _families(addresses) == _families(contacts):
                    remaining[name] = addresses
        return remaining


def _families(addresses: Iterable[str]) -> set[str]:
    return {"IPv6" if address.startswith("[") else "IPv4" for address in addresses}
