"""Ends the process after an unrecoverable error, such as a half-applied write."""

import logging
import os
from dataclasses import dataclass
from typing import NoReturn

log = logging.getLogger("counter.threads")

EXIT_CRASHED = 70  # This is EX_SOFTWARE in sysexits.h.


@dataclass(frozen=True)
class CrashOnError:
    """A reusable context manager that ends the process if its block raises an exception."""

    reason: str

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, Exception):
            crash(self.reason, error)


def crash(reason: str, error: Exception | None = None) -> NoReturn:
    """Log a reason and exit at once, so that no corrupt state is served, saved or sent."""
    try:
        if isinstance(error, MemoryError):
            log.critical("exiting: %s, for lack of memory; give the node more memory", reason)
        else:
            log.critical("exiting: %s", reason, exc_info=error)
    finally:  # Without memory, even logging may fail.
        os._exit(EXIT_CRASHED)
