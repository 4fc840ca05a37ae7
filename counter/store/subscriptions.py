"""Callbacks for changes to counters, used by /watch and by the data file's writer."""

from collections.abc import Callable, Iterable
from itertools import chain

from counter.crdt.windows import canonical_name, resolve_name

ANY_COUNTER = ""  # subscribes to every change; no counter can have an empty name

Callback = Callable[[], None]


class Subscriptions:
    """Callbacks by counter name, each of which fires once. Not thread-safe."""

    def __init__(self) -> None:
        self.callbacks: dict[str, set[Callback]] = {}

    def add(self, callback: Callback, name: str) -> None:
        """Call `callback` on the next change to a counter."""
        self.callbacks.setdefault(_topic(name), set()).add(callback)

    def remove(self, callback: Callback, name: str) -> None:
        """Cancel a subscription, unless it has already fired."""
        topic = _topic(name)
        self.callbacks.get(topic, set()).discard(callback)
        if not self.callbacks.get(topic):
            self.callbacks.pop(topic, None)

    def notify(self, counters: Iterable[str]) -> None:
        """Fire the callbacks for these stored counters, and those for ANY_COUNTER."""
        for topic in chain([ANY_COUNTER], map(canonical_name, counters)):
            for callback in self.callbacks.pop(topic, ()):
                callback()
            if not self.callbacks:
                return

    def notify_all(self) -> None:
        """Fire every callback."""
        for callback in chain.from_iterable(self.callbacks.values()):
            callback()
        self.callbacks.clear()


def _topic(name: str) -> str:
    return canonical_name(resolve_name(name, at=0))
