"""Which of the entries in --peers have yet to respond."""

import threading
from collections.abc import Iterable

from counter.errors import PeerError

NO_RESPONSE = PeerError("no response")

Outcomes = dict[str, Exception | None]  # by address: the latest error, or None after a response


class Seeds:
    """The addresses that each seed stands for, and what came of contacting them. Thread-safe."""

    def __init__(self, names: Iterable[str]) -> None:
        self._lock = threading.Lock()  # guards `_outcomes`
        # Until a seed's name has been resolved, it stands for itself.
        self._outcomes: dict[str, Outcomes] = {name: {name: NO_RESPONSE} for name in names}

    def set_addresses(self, name: str, addresses: Iterable[str]) -> None:
        """Record what DNS has returned for a seed."""
        with self._lock:
            old = self._outcomes[name]
            self._outcomes[name] = {address: old.get(address, NO_RESPONSE) for address in addresses}

    def record_outcome(self, address: str, error: Exception | None) -> None:
        """Record a response from any address, or a failure unless it has responded before."""
        with self._lock:
            for outcomes in self._outcomes.values():
                if outcomes.get(address):
                    outcomes[address] = error

    def silent(self) -> dict[str, Exception]:
        """Return the addresses of seeds that have never responded, each with the latest error.

        One name may stand for many nodes, including this one, so all of them have to respond.
        If it has both IPv4 and IPv6 addresses, as localhost does, either kind is enough.
        """
        silent = {}
        with self._lock:
            for outcomes in self._outcomes.values():
                errors = {address: error for address, error in outcomes.items() if error}
                if _families(errors) == _families(outcomes):
                    silent.update(errors)
        return silent


def _families(addresses: Iterable[str]) -> set[str]:
    return {"IPv6" if address.startswith("[") else "IPv4" for address in addresses}
