"""Callbacks for changes to counters, used by /watch and by the data file's writer."""

import threading
from collections.abc import Callable, Iterable
from itertools import chain

from counter.crdt.windows import canonical_name, resolve_name

ANY_COUNTER = ""  # subscribes to every change; no counter can have an empty name

Callback = Callable[[], None]


class Subscriptions:
    """Callbacks by counter name, each of which fires once.

    Args:
        lock: The store's lock, which guards this object too.
    """

    def __init__(self, lock: threading.Lock) -> None:
        self._lock = lock
        self.callbacks: dict[str, set[Callback]] = {}

    def add(self, callback: Callback, name: str = ANY_COUNTER) -> None:
        """Call `callback` once, on the next change to `name` or, by default, to anything.

        It runs under the store's lock, so it should do no more than set an event.
        """
        with self._lock:
            self.callbacks.setdefault(_topic(name), set()).add(callback)

    def remove(self, callback: Callback, name: str = ANY_COUNTER) -> None:
        """Cancel a subscription, unless it has already fired."""
        topic = _topic(name)
        with self._lock:
            self.callbacks.get(topic, set()).discard(callback)
            if not self.callbacks.get(topic):
                self.callbacks.pop(topic, None)

    def notify(self, counters: Iterable[str]) -> None:
        """Fire the callbacks for these stored names and ANY_COUNTER. The caller holds the lock."""
        for topic in chain([ANY_COUNTER], map(canonical_name, counters)):
            for callback in self.callbacks.pop(topic, ()):
                callback()
            if not self.callbacks:
                return

    def notify_all(self) -> None:
        """Fire every callback. The caller holds the lock."""
        for callback in chain.from_iterable(self.callbacks.values()):
            callback()
        self.callbacks.clear()


def _topic(name: str) -> str:
    """Return the name that all spellings of a counter share: "v@1h" for "v@60m:400"."""
    return canonical_name(resolve_name(name, at=0))
