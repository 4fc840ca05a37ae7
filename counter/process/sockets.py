"""Operations on sockets that differ between Linux, macOS and Windows."""

import contextlib
import socket
import ssl
import sys

if sys.platform == "win32":
    import ctypes
else:
    import resource


def allow_open_files(wanted: int) -> int:
    """Try to raise RLIMIT_NOFILE to `wanted`. Return the resulting limit, capped at `wanted`."""
    if sys.platform == "win32":
        return wanted  # On Windows, sockets do not count as files.
    else:
        soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft_limit == resource.RLIM_INFINITY or soft_limit >= wanted:
            return wanted

        new_limit = wanted
        if hard_limit != resource.RLIM_INFINITY:
            new_limit = min(wanted, hard_limit)

        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (new_limit, hard_limit))
        except OSError, ValueError:  # On macOS, the real maximum is below the reported one.
            return soft_limit
        return new_limit


def try_to_send(connection: socket.socket, data: bytes) -> None:
    """Try a non-blocking send on a connection that another thread is reading. Errors are ignored.

    The server uses this to tell an idle client why it is being disconnected. Nothing is sent on a
    TLS socket, which is not thread-safe, or on Windows, which lacks MSG_DONTWAIT.
    """
    if sys.platform != "win32" and not isinstance(connection, ssl.SSLSocket):
        with contextlib.suppress(OSError):
            connection.send(data, socket.MSG_DONTWAIT)


def interrupt(connection: socket.socket) -> None:
    """Shut a connection down, and wake the thread that is blocked on it."""
    # SSLSocket.shutdown() is not thread-safe, so call the base class's method even for TLS.
    with contextlib.suppress(OSError):
        socket.socket.shutdown(connection, socket.SHUT_RDWR)

    if sys.platform == "win32":  # On Windows, shutdown() does not wake a blocked thread.
        handle = ctypes.c_void_p(connection.fileno())
        ctypes.windll.kernel32.CancelIoEx(handle, None)
