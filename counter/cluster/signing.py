"""Signatures, which keep out strangers, other clusters, other versions and damaged messages.

Each request and its response have a key of their own, which both nodes derive from the secret:

    key = HMAC(secret, [protocol, cluster, time zone, path, nonce])

    Counter-Signature: nonce.HMAC(key, "header")        checked before the body is read
    ["mac 1", line 1]       mac 1 = HMAC(key, "request" or "response", line 1)
    ["mac 2", line 2]       mac 2 = HMAC(key, mac 1, line 2)

A body of any size is thus checked as it arrives, and no line is parsed before that. Lines cannot
be reordered or taken from another message, and a response fits only the request that it answers.
Requests can be replayed, which is harmless: merging a message twice changes nothing.
"""

import hmac
import json
import re
import secrets
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from counter.config import Config
from counter.errors import ConfigError, Invalid, Reason, Rejected

PROTOCOL = 4
SIGNATURE = "counter-signature"
MIN_SECRET_BYTES = 16
MAX_LINE_BYTES = 4 * 1024 * 1024
SIGNED_LINE = re.compile(rb'\["([0-9a-f]{64})",(.*)\]')
REQUEST, RESPONSE = b"request", b"response"  # the two directions of an exchange


class Exchange(NamedTuple):
    """The key for one request and its response."""

    nonce: str
    key: bytes

    @property
    def header(self) -> str:
        """The value of the request's Counter-Signature header."""
        return f"{self.nonce}.{self._mac(b'header').decode()}"

    def sign(self, direction: bytes, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the pieces of a body that has these lines of JSON."""
        mac = direction
        for line in lines:
            mac = self._mac(mac, line)
            yield b'["%b",%b]\n' % (mac, line)

    def verify(self, direction: bytes, blocks: Iterable[bytes]) -> Iterator[bytes]:
        """Undo sign(), however the body was cut into blocks. Raises Rejected at a false line."""
        mac = direction
        for signed_line in _split_lines(blocks):
            match = SIGNED_LINE.fullmatch(signed_line)
            if not match or not hmac.compare_digest(match[1], self._mac(mac, match[2])):
                raise Rejected(Reason.NOT_A_PEER, "the body does not match its signature")
            mac = match[1]
            yield match[2]

    def _mac(self, *parts: bytes) -> bytes:
        return hmac.digest(self.key, b"\n".join(parts), "sha256").hex().encode()


def _split_lines(blocks: Iterable[bytes]) -> Iterator[bytes]:
    rest = bytearray()
    for block in blocks:
        rest += block
        if b"\n" in block:
            *lines, rest = rest.split(b"\n")
            yield from map(bytes, lines)
        if len(rest) > MAX_LINE_BYTES:
            raise Invalid(f"a line may have at most {MAX_LINE_BYTES} bytes")
    if rest:
        raise Invalid("the last line is cut short")


class Signer:
    """Signs with the first line of --secret-file, and accepts any of its lines. Thread-safe."""

    def __init__(self, config: Config) -> None:
        self._config = config
        # Without a file, the secret is empty. But then anyone could pose as a peer to get around
        # the tokens, so a node with tokens takes a secret that nobody knows.
        self._secrets = [secrets.token_bytes() if config.token_file else b""]
        self.reload()

    def reload(self) -> None:
        """Read the file. Raises ConfigError, and then keeps the previous secrets."""
        if self._config.secret_file is None:
            return
        try:
            content = Path(self._config.secret_file).read_bytes()
        except OSError as error:
            raise ConfigError(f"cannot read --secret-file: {error}") from None
        lines = [line.strip() for line in content.strip().splitlines()]
        if not lines or any(len(line) < MIN_SECRET_BYTES for line in lines):
            raise ConfigError(f"--secret-file needs lines of {MIN_SECRET_BYTES} bytes or more")
        self._secrets = lines

    def begin(self, path: str) -> Exchange:
        """Return the exchange for a request that this node sends."""
        return self._derive(self._secrets[0], path, nonce=secrets.token_hex(16))

    def accept(self, path: str, header: str) -> Exchange:
        """Return the exchange that a peer has begun, or raise Rejected if it is no peer."""
        for secret in self._secrets:
            exchange = self._derive(secret, path, nonce=header.partition(".")[0])
            if hmac.compare_digest(exchange.header.encode(), header.encode()):
                return exchange
        raise Rejected(
            Reason.NOT_A_PEER, "peers must match in --secret-file, --cluster and --time-zone"
        )

    def _derive(self, secret: bytes, path: str, nonce: str) -> Exchange:
        context = json.dumps([PROTOCOL, self._config.cluster, self._config.time_zone, path, nonce])
        return Exchange(nonce, hmac.digest(secret, context.encode(), "sha256"))
