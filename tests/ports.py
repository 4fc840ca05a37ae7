"""Free ports for programs that must be told their port before they start.

Until such a program has bound its port, something else could take it. Two rules prevent that:

- The ports are below the ephemeral range, from which the kernel serves other sockets.
- Each test process hands out ports only from blocks that it has reserved. It reserves a block by
  binding the first port for UDP, which leaves TCP free, and which ends with the process.
"""

import contextlib
import random
import socket

BLOCK_SIZE = 50
BLOCKS = range(11_000, 20_000, BLOCK_SIZE)


def reserve_ports():
    """Yield ports that no other caller gets for as long as this generator is open."""
    with contextlib.ExitStack() as reservations:
        # The random order keeps a new process away from the connections that the last one left.
        for first in random.sample(BLOCKS, k=len(BLOCKS)):
            reservation = reservations.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            try:
                reservation.bind(("127.0.0.1", first))
            except OSError:
                continue
            yield from range(first, first + BLOCK_SIZE)


RESERVED_PORTS = reserve_ports()


def find_free_port():
    for port in RESERVED_PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise AssertionError("no port is free")


def find_free_ports(count):
    """Return free ports as strings, for a command line."""
    return [str(find_free_port()) for _ in range(count)]
