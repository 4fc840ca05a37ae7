"""The client's TLS contexts, which hold the trusted CAs and the client's own certificate.

After each failed attempt, the client discards that node's connection pool, and the next pool must
see any renewed certificate or removed CA. But a context with the system's CAs takes a megabyte, and
that of a failed attempt stays until the next garbage collection. With a new context for each pool,
an outage would use up the application's memory. So the pools share one until its sources change.
"""

import contextlib
import os
import ssl
import sys
from collections.abc import Hashable

from ..process import ProcessLocal


class TlsContexts:
    """Creates and reuses TLS contexts. Thread-safe. `Counters` describes the arguments.

    Raises:
        OSError: One of the given files cannot be loaded.
    """

    def __init__(self, ca_file: str | None = None, cert: tuple[str, str] | None = None) -> None:
        self._ca_file = ca_file or os.environ.get("COUNTER_CA") or None
        self._cert = cert
        self._paths = [path for path in (self._ca_file, *(cert or ())) if path]
        # The latest context, by the version of its sources. A forked child needs its own, because
        # another thread may have held one of OpenSSL's locks during the fork.
        self._latest: ProcessLocal[dict[Hashable, ssl.SSLContext]] = ProcessLocal(dict)
        if self._paths:
            self._create()  # Report unreadable files now rather than on first use.

    def get(self) -> ssl.SSLContext:
        """Return a context with the current certificates, or raise OSError if they do not load."""
        # Read the version before the files. In the opposite order, a context with the old contents
        # of a file that changes in between would pass for the new version.
        version = self._read_version()
        latest = self._latest.get()
        context = latest.get(version)
        if context is None:
            context = self._create()
            latest.clear()
            latest[version] = context
        return context

    def _create(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self._ca_file)
            if self._cert:
                context.load_cert_chain(*self._cert)
        except OSError as error:
            raise OSError(f"cannot load the TLS file {', '.join(self._paths)}: {error}") from None

        if self._ca_file:
            # A plain `openssl req -x509` makes a CA without the extension keyUsage. curl accepts
            # such a CA, but Python's strict mode does not.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    def _read_version(self) -> Hashable:
        """Return a value that changes whenever a new context could differ from the latest."""
        own_files = tuple(map(_read_file_version, self._paths))
        return own_files if self._ca_file else (own_files, _read_system_version())


def _read_system_version() -> Hashable:
    """Return a value that changes whenever the system's CAs do."""
    defaults = ssl.get_default_verify_paths()
    paths = [defaults.cafile] if defaults.cafile else []
    # A folder's own times do not show that a file in it, or the target of a link, has changed.
    folders = os.environ.get(defaults.openssl_capath_env, defaults.openssl_capath)
    for folder in folders.split(os.pathsep):
        with contextlib.suppress(OSError):
            paths += [os.path.join(folder, name) for name in os.listdir(folder)]

    versions: set[Hashable] = {(path, _read_file_version(path)) for path in paths}
    if sys.platform == "win32":
        for store in ("CA", "ROOT"):
            with contextlib.suppress(PermissionError):  # Python skips such a store, too.
                versions.update(ssl.enum_certificates(store))
    return frozenset(versions)


def _read_file_version(path: str) -> Hashable:
    """Return a value that changes whenever a file does, or None if the file is inaccessible."""
    try:
        stat = os.stat(path)
    except OSError:
        return None
    return stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns
