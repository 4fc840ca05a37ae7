"""This process, and the program that has started it: a shell, systemd or Docker."""

import contextlib
import os
import resource
import signal
import socket


def end_at_signals() -> None:
    """Let SIGINT and SIGTERM end this process at once.

    Without handlers, Python would print a traceback for SIGINT, and the first process of a
    container would not get SIGTERM at all (pid_namespaces(7)).
    """
    awaited = (signal.SIGINT, signal.SIGTERM)
    for number in awaited:
        signal.signal(number, lambda number, _: os._exit(128 + number))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, awaited)


def report_ready() -> None:
    """Tell systemd that this service has started, if it is one (sd_notify(3))."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address.startswith("@"):
        address = "\0" + address[1:]  # an abstract socket
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            with contextlib.suppress(OSError):  # it was meant for a parent of this process
                systemd.sendto(b"READY=1", address)


def raise_file_limit(needed: int) -> None:
    """Allow this process to open `needed` files, or as many as the system permits."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:
        needed = min(needed, hard)
    if soft != resource.RLIM_INFINITY and soft < needed:
        resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))
