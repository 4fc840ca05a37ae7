"""The TLS certificates of a node."""

import contextlib
import os
import ssl

from counter.runtime.config import Config
from counter.runtime.files import read_private_file


class Certificates:
    """The TLS settings for accepting connections and for connecting to peers."""

    def __init__(self, config: Config) -> None:
        self._config = config

    def read(self) -> None:
        """Read the files.  Open connections keep their certificates.

        Raises ValueError, with a message for the operator, if a file is invalid.  Then the
        former certificates stay valid.
        """
        self._changed_at = self._find_changes()
        server = self._make_context(ssl.PROTOCOL_TLS_SERVER)
        client = self._make_context(ssl.PROTOCOL_TLS_CLIENT)
        if not self._config.tls_ca:
            client.load_default_certs()  # trust the authorities of this system
        elif self._config.tls_client_auth:
            server.verify_mode = ssl.CERT_REQUIRED
        else:
            server.verify_mode = ssl.CERT_OPTIONAL
        self.server = server
        self.client = client

    def have_changed(self) -> bool:
        """Return whether a file has changed since the files were read."""
        return self._find_changes() != self._changed_at

    def _find_changes(self) -> list[int]:
        """Return when the files were changed, in nanoseconds."""
        times = []
        for path in (self._config.tls_cert, self._config.tls_key, self._config.tls_ca):
            with contextlib.suppress(OSError):  # it may be missing while it is replaced
                times.append(os.stat(path).st_mtime_ns)
        return times

    def _make_context(self, protocol: int) -> ssl.SSLContext:
        config = self._config
        read_private_file(config.tls_key)  # refuses a key that other users can read
        context = ssl.SSLContext(protocol)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        try:
            # Without a password here, OpenSSL would ask for one on the terminal.
            context.load_cert_chain(config.tls_cert, config.tls_key, password="")
            if config.tls_ca:
                context.load_verify_locations(config.tls_ca)
        except OSError as error:  # the base class of ssl.SSLError
            reason = getattr(error, "reason", None) or error.strerror
            files = f"{config.tls_cert}, {config.tls_key} or {config.tls_ca}"
            raise ValueError(f"invalid certificate in {files}: {reason}") from None
        return context
