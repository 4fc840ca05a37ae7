"""Signatures, which keep out strangers, nodes with other settings and damaged messages.

Each request and its response have a key of their own, which both nodes derive from the secret:

    key = HMAC(secret, path, settings, nonce)

    Counter-Settings: protocol=4.0&--cluster=counter&--time-zone=UTC
    Counter-Signature: nonce.HMAC(key, "header")        checked before the body is read
    ["mac 1", line 1]       mac 1 = HMAC(key, "request" or "response", line 1)
    ["mac 2", line 2]       mac 2 = HMAC(key, mac 1, line 2)

A body of any size is thus checked as it arrives, and no line is parsed before that. Lines cannot
be reordered or taken from another message, and a response fits only the request that it answers.

Requests can be replayed. That never changes a count, but the response to a replayed sync has the
current counts in it, and an old heartbeat can add a dead peer to the list. Use TLS against both.
"""

import hmac
import re
import secrets
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode

from counter.config import Config
from counter.errors import ConfigError, Invalid, Reason, Rejected

PROTOCOL = "4.0"  # the same for all of 4.x, since nodes refuse any other
SETTINGS, SIGNATURE = "counter-settings", "counter-signature"
MIN_SECRET_BYTES = 16
MAX_LINE_BYTES = 16 * 1024 * 1024  # enough for a page of the idempotency records of full batches
SIGNED_LINE = re.compile(rb'\["([0-9a-f]{64})",(.*)\]')
REQUEST, RESPONSE = b"request", b"response"  # the two directions of an exchange


class ExchangeKey(NamedTuple):
    """The key for one request and its response."""

    key: bytes
    settings: str
    nonce: str

    @property
    def headers(self) -> dict[str, str]:
        """The headers for the request."""
        return {SETTINGS: self.settings, SIGNATURE: f"{self.nonce}.{self._mac(b'header').decode()}"}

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
        self._settings = {
            "protocol": PROTOCOL,
            "--cluster": config.cluster,
            "--time-zone": config.time_zone,
        }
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

    def derive_salt(self) -> str:
        """Return a salt for unique counters. Without a secret or tokens, anyone can compute it."""
        return hmac.digest(self._secrets[0], b"salt", "sha256").hex()

    def begin(self, path: str) -> ExchangeKey:
        """Return the key for a request that this node sends."""
        return _derive(self._secrets[0], path, urlencode(self._settings), secrets.token_hex(16))

    def accept(self, path: str, headers: Mapping[str, str]) -> ExchangeKey:
        """Return the key for a peer's request, or raise Rejected with the option that differs."""
        settings, signature = headers.get(SETTINGS, ""), headers.get(SIGNATURE, "")
        for secret in self._secrets:
            key = _derive(secret, path, settings, nonce=signature.partition(".")[0])
            if hmac.compare_digest(key.headers[SIGNATURE].encode(), signature.encode()):
                self._compare_settings(settings)  # only now, so that strangers learn nothing
                return key
        if not settings:
            raise Rejected(Reason.NOT_A_PEER, f"the caller does not speak protocol {PROTOCOL}")
        raise Rejected(Reason.NOT_A_PEER, "the nodes differ in --secret-file")

    def _compare_settings(self, encoded: str) -> None:
        theirs = dict(parse_qsl(encoded))
        for name, ours in self._settings.items():
            if theirs.get(name, "") != ours:
                values = f"the caller has {theirs.get(name)!a:.80} and the receiver {ours!a}"
                raise Rejected(Reason.NOT_A_PEER, f"the nodes differ in {name}: {values}")


def _derive(secret: bytes, path: str, settings: str, nonce: str) -> ExchangeKey:
    context = f"{path}\n{settings}\n{nonce}".encode()
    return ExchangeKey(hmac.digest(secret, context, "sha256"), settings, nonce)
