"""Free ports for programs that must be told their port before they start."""

import contextlib
import random
import socket

# These are below the ephemeral range, so that no other socket takes one before its server starts.
# The order is random because several test processes may be running.
PORTS = iter(random.sample(range(11_000, 20_000), k=9000))


def find_free_port():
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise AssertionError("no port is free")
