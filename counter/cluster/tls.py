"""Verifies the certificates of peers, with one TLS context that all outgoing connections share.

A context holds the trusted CAs, which take about a megabyte if they are the public ones. urllib3
would build a context for each connection, and that of a failed connection lingers until the garbage
collector runs. A node would then grow with every heartbeat to a peer that fails the handshake.

Each new connection checks whether the file of CAs has changed, so an added or removed CA takes
effect without a reload.
"""

import os
import ssl
from functools import lru_cache
from typing import override

from urllib3 import HTTPSConnectionPool
from urllib3.connection import HTTPSConnection
from urllib3.util.ssl_ import create_urllib3_context


class TlsConnection(HTTPSConnection):
    """An HTTPS connection that uses the shared context."""

    @override
    def connect(self) -> None:
        ca_file = self.ca_certs  # requests has set this to --tls-ca, or else to the public CAs.
        assert ca_file is not None
        is_own_ca = self.assert_hostname is False  # sessions.py sets that only with --tls-ca.
        self.ssl_context = _load_context(ca_file, _find_version(ca_file), is_own_ca=is_own_ca)

        # Hide the file, or urllib3 would load it into the shared context for every connection.
        self.ca_certs = None
        try:
            super().connect()
        finally:
            self.ca_certs = ca_file  # urllib3 calls connect() again after a disconnect.


class TlsPool(HTTPSConnectionPool):
    """A pool whose connections use the shared context."""

    ConnectionCls = TlsConnection


def _find_version(path: str) -> tuple[int, ...]:
    """Return a value that changes whenever a file is modified or replaced."""
    status = os.stat(path)
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


@lru_cache(maxsize=1)
def _load_context(ca_file: str, _version: tuple[int, ...], *, is_own_ca: bool) -> ssl.SSLContext:
    """Return a context that trusts the CAs in a file. `_version` is only part of the cache key."""
    context = create_urllib3_context()
    context.load_verify_locations(ca_file)
    if is_own_ca:
        # A CA from a plain `openssl req -x509` has no keyUsage. curl accepts that, and so do we.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
