"""Cluster secrets, client tokens and TLS certificates, all reloadable at run time."""

import logging
from collections.abc import Callable

from counter.config import Config
from counter.http.certificates import Certificates
from counter.system.files import describe, read_private_file

log = logging.getLogger("counter.server")

MIN_SECRET_BYTES = 32


class Credentials:
    """Loads the credential files that a node's options name.

    Args:
        config: The node's options.
        load_secrets: Receives the secrets in --secret-file each time it is read.
        load_tokens: Reads --token-file, raising ValueError if it is invalid.

    Attributes:
        tls: The TLS contexts, or None without --tls-cert.

    Raises:
        ValueError: A file is unreadable or invalid. The message names its option.
    """

    def __init__(
        self,
        config: Config,
        load_secrets: Callable[[tuple[bytes, ...]], None],
        load_tokens: Callable[[], None],
    ) -> None:
        self.tls = Certificates(config) if config.tls_cert else None
        self._loaders: dict[str, Callable[[], None]] = {}  # keyed by option
        if path := config.secret_file:
            self._loaders["--secret-file"] = lambda: load_secrets(read_secret_file(path))
        if config.token_file:
            self._loaders["--token-file"] = load_tokens
        if self.tls:
            self._loaders["--tls-cert"] = self.tls.read
        for option, load in self._loaders.items():
            try:
                load()
            except ValueError as error:
                raise ValueError(f"{option}: {error}") from None

    @property
    def has_files(self) -> bool:
        """Whether there is anything to reload."""
        return bool(self._loaders)

    def reload(self) -> None:
        """Reload every file. An invalid one is logged, and its previous contents are kept."""
        for option in self._loaders:
            self._reload(option)

    def reload_changed_certificates(self) -> None:
        """Pick up renewed certificates. Call this periodically."""
        if self.tls and self.tls.have_changed():
            self._reload("--tls-cert")

    def _reload(self, option: str) -> None:
        try:
            self._loaders[option]()
        except ValueError as error:
            log.warning("reload failed, keeping old contents: option=%s error=%s", option, error)
        else:
            log.info("reloaded: option=%s", option)


def read_secret_file(path: str) -> tuple[bytes, ...]:
    """Return the secrets in a file, one per line.

    Raises:
        ValueError: The file is unreadable, not private or empty, or a secret is too short.
    """
    content = read_private_file(path)
    secrets = tuple(line.strip() for line in content.splitlines() if line.strip())
    if min(map(len, secrets), default=0) < MIN_SECRET_BYTES:
        raise ValueError(
            f"{path} {describe(content) or 'has a short line'};"
            f" a secret must be at least {MIN_SECRET_BYTES} bytes, as from: openssl rand -hex 32"
        )
    return secrets
