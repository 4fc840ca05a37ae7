"""Per-process values, which keep a forked child from sharing state with its parent."""

import os
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class ProcessLocal(Generic[T]):
    """A value that each process creates for itself on first use.

    Sockets, locks, threads and sessions must not be shared with a forked child. The pid is
    checked on every access because uWSGI forks without running `os.register_at_fork` hooks.
    Creating values lazily also lets gevent monkey-patch a worker after the import.
    """

    def __init__(self, factory: Callable[[], T]) -> None:
        self._factory = factory
        # The values by pid. There is no lock, since a child could inherit it in a locked state.
        self._values: dict[int, T] = {}

    def get(self) -> T:
        """Return the calling process's value. All of its threads get the same one."""
        pid = os.getpid()
        value = self._values.get(pid)
        if value is None:
            value = self._values.setdefault(pid, self._factory())
            for ancestor in self._values.copy().keys() - {pid}:
                self._values.pop(ancestor, None)  # its pid may be reused by a descendant
        return value

    def pop(self) -> T | None:
        """Remove and return the calling process's value, if it has one."""
        return self._values.pop(os.getpid(), None)
