"""Every call that only some operating systems have, each with a fallback."""

import contextlib
import importlib
import os
import signal
import socket
import sqlite3
import sys
from types import ModuleType


def _import_optional(name: str) -> ModuleType | None:
    try:
        return importlib.import_module(name)
    except ImportError:
        return None


ctypes = _import_optional("ctypes")
fcntl = _import_optional("fcntl")
resource = _import_optional("resource")
SIGHUP: signal.Signals | None = getattr(signal, "SIGHUP", None)


def unblock_signals(signals: tuple[int, ...]) -> None:
    """Remove signals from the mask that this thread inherited."""
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, signals)


def raise_file_limit(needed: int) -> None:
    """Raise the soft limit on open files to `needed`, as far as the hard limit allows."""
    if resource is None:
        return
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:
        needed = min(needed, hard)
    if soft != resource.RLIM_INFINITY and soft < needed:
        resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))


def file_limit() -> int | None:
    """Return the soft limit on open files, or None if it is unknown."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0] if resource else None


def lock_file(path: str) -> contextlib.ExitStack:
    """Create a lock file and hold it until the result is closed or the process exits.

    Raises:
        BlockingIOError: The file is already locked.
        OSError: The file cannot be created.
    """
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(open(path, "ab"))
        if fcntl:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        else:  # SQLite knows how to lock a file on every platform
            database = sqlite3.connect(path, timeout=0, check_same_thread=False)
            stack.callback(database.close)
            try:
                database.execute("BEGIN EXCLUSIVE")
            except sqlite3.OperationalError as error:
                raise BlockingIOError(str(error)) from None
        return stack.pop_all()


def cancel_blocked_calls(sock: socket.socket) -> None:
    """Make a blocked recv() or send() raise OSError on Windows, where shutdown() leaves it."""
    if sys.platform == "win32" and ctypes:
        ctypes.windll.kernel32.CancelIoEx(ctypes.c_void_p(sock.fileno()), None)


def filesystem_id(path: str) -> int:
    """Identify the file system that holds `path`, stably across reboots where possible."""
    return os.statvfs(path).f_fsid if hasattr(os, "statvfs") else os.stat(path).st_dev


def has_loose_permissions(descriptor: int) -> bool:
    """Return whether other users can access an open file and this user could prevent that.

    Docker and Kubernetes mount secrets world-readable, where chmod is impossible.
    """
    if not hasattr(os, "geteuid") or not hasattr(os, "fstatvfs"):
        return False
    status = os.fstat(descriptor)
    is_read_only = os.fstatvfs(descriptor).f_flag & os.ST_RDONLY
    can_chmod = os.geteuid() in (0, status.st_uid) and not is_read_only
    return can_chmod and bool(status.st_mode & 0o077)


def notify_systemd() -> None:
    """Report that start-up is complete, if running under systemd (sd_notify(3))."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address or not hasattr(socket, "AF_UNIX"):
        return
    if address.startswith("@"):
        address = "\0" + address[1:]  # an abstract socket
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        with contextlib.suppress(OSError):  # the variable may be a stale, inherited one
            systemd.sendto(b"READY=1", address)
