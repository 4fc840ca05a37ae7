"""A node's TLS certificates (--tls-cert, --tls-key and --tls-ca), which can be renewed."""

import contextlib
import os
import socket
import ssl

from counter.config import Config
from counter.system.files import describe, open_file, read_private_file


class Certificates:
    """The TLS contexts for incoming and outgoing connections. Call read() before use."""

    server: ssl.SSLContext
    client: ssl.SSLContext

    def __init__(self, config: Config) -> None:
        self._config = config
        self._loaded_versions: list[tuple[int, int]] = []

    def read(self) -> None:
        """Load or reload the files. Open connections are unaffected.

        Raises:
            ValueError: A file is invalid. The previous contexts remain in effect.
        """
        self._loaded_versions = self._file_versions()
        self._check_files()
        server = self._create_context(ssl.PROTOCOL_TLS_SERVER)
        client = self._create_context(ssl.PROTOCOL_TLS_CLIENT)
        # Peers' names are checked by urllib3, since version 1.26 cannot have OpenSSL check an IP
        # address. OpenSSL still verifies the certificate chain.
        client.check_hostname = False
        if not self._config.tls_ca:
            client.load_default_certs()
        elif self._config.tls_client_auth:
            server.verify_mode = ssl.CERT_REQUIRED
        else:
            server.verify_mode = ssl.CERT_OPTIONAL
        self.server = server
        self.client = client

    def wrap_accepted(self, sock: socket.socket) -> ssl.SSLSocket:
        """Wrap an incoming connection. The caller has to perform the handshake."""
        return self.server.wrap_socket(sock, server_side=True, do_handshake_on_connect=False)

    def have_changed(self) -> bool:
        """Return whether any file or its permissions changed since the last read()."""
        return self._file_versions() != self._loaded_versions

    def _file_versions(self) -> list[tuple[int, int]]:
        versions = []
        for path in (self._config.tls_cert, self._config.tls_key, self._config.tls_ca):
            with contextlib.suppress(OSError):  # a file may be missing during renewal
                status = os.stat(path)
                versions.append((status.st_mtime_ns, status.st_mode))
        return versions

    def _check_files(self) -> None:
        """Reject a file of the wrong kind, since OpenSSL would not say which one it is."""
        config = self._config
        for path in filter(None, (config.tls_cert, config.tls_ca)):
            with open_file(path) as file:
                _expect_pem(path, file.read(), "certificate")
        key = read_private_file(config.tls_key)
        _expect_pem(config.tls_key, key, "private key")
        if b"ENCRYPTED" in key:
            raise ValueError(f"{config.tls_key} has a passphrase; remove it with `openssl pkey`")

    def _create_context(self, protocol: int) -> ssl.SSLContext:
        config = self._config
        context = ssl.SSLContext(protocol)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        try:
            # Without a password argument, OpenSSL would prompt for one on the terminal.
            context.load_cert_chain(config.tls_cert, config.tls_key, password="")
            if config.tls_ca:
                context.load_verify_locations(config.tls_ca)
        except OSError as error:  # includes ssl.SSLError
            if getattr(error, "reason", None) == "KEY_VALUES_MISMATCH":
                raise ValueError(
                    f"{config.tls_key} is not the key of {config.tls_cert}; use a matching pair"
                ) from None
            files = " or ".join(filter(None, (config.tls_cert, config.tls_key, config.tls_ca)))
            raise ValueError(
                f"{files} is damaged or too weak; check each with `openssl x509` or `openssl pkey`"
            ) from None
        return context


def _expect_pem(path: str, content: bytes, kind: str) -> None:
    if f"{kind.upper()}-----".encode() not in content:
        found = describe(content) or "looks like other text"
        raise ValueError(f"{path} {found}; expected a {kind} in PEM format")
