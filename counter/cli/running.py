"""Running a node in this process until it gets a stop signal."""

import logging
from collections.abc import Callable
from typing import Protocol

from counter.config import Config
from counter.security.credentials import Credentials
from counter.system import logs, portability, process

log = logging.getLogger("counter.server")

RESERVED_FILES = 256  # file descriptors for everything except client connections


class Runnable(Protocol):
    """What this file needs of `Node` in counter_server.py, where it is documented."""

    @property
    def credentials(self) -> Credentials: ...
    def start(self) -> None: ...
    def stop(self) -> bool: ...


def run_node(config: Config, build_node: Callable[[Config], Runnable]) -> int:
    """Build and start a node, wait for a stop signal, and return the exit status."""
    logs.configure(config.log_level, config.log_format)
    portability.raise_file_limit(config.max_connections + RESERVED_FILES)
    process.shorten_gc_pauses()
    supervisor = process.Supervisor()

    node = build_node(config)
    credentials = node.credentials
    try:
        node.start()
        portability.notify_systemd()
        supervisor.wait(reload=credentials.reload if credentials.has_files else None)
    except process.Cloned as error:
        log.critical("exiting: %s", error)  # without a drain, which would spread wrong counts
        return 1
    except Exception:  # clients and peers route around a dead node, but not a half-working one
        log.critical("exiting: a thread has failed", exc_info=True)
        return 1
    return 0 if node.stop() else 1
