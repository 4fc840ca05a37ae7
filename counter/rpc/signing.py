"""HMAC-SHA256 signatures (RFC 2104) for peer messages.

A signature covers a digest of the body rather than the body itself. Requests carry that
digest in a header, so a node can reject an unauthenticated sender without reading a large body.
"""

import base64
import hashlib
import hmac
from collections.abc import Sequence

SIGNATURE_HEADER = "counter-signature"
DIGEST_HEADER = "counter-digest"


class BadSignature(ValueError):
    """A message was not signed by a member of this cluster."""


class Signer:
    """Signs and verifies messages with the secrets of one cluster. Thread-safe.

    The first secret signs and all of them verify, which allows rotation without downtime.
    Without a secret, signatures only keep differently named clusters apart.
    """

    def __init__(self, secrets: Sequence[bytes], cluster: str) -> None:
        self._cluster = cluster.encode()
        self.replace(secrets)

    def replace(self, secrets: Sequence[bytes]) -> None:
        """Use different secrets from now on."""
        self._keys = [hmac.digest(secret, self._cluster, "sha256") for secret in secrets or [b""]]

    def sign(self, digest: str, context: str) -> str:
        """Return the signature of a message.

        Args:
            digest: The result of digest_body().
            context: What the message is bound to: the path for a request, and the request's
                signature for a response.
        """
        return _sign(self._keys[0], digest, context).decode()

    def verify(self, signature: str, digest: str, context: str) -> None:
        """Raise BadSignature unless one of the secrets signed this digest and context."""
        for key in self._keys:
            if hmac.compare_digest(signature.encode(), _sign(key, digest, context)):
                return
        raise BadSignature(
            "invalid signature; use the same --cluster and --secret-file on all nodes"
        )


def digest_body(body: bytes) -> str:
    """Return the SHA-256 digest of a message body in Base64."""
    return base64.b64encode(hashlib.sha256(body).digest()).decode()


def _sign(key: bytes, digest: str, context: str) -> bytes:
    # hmac.digest() would release the GIL, which a busy node takes milliseconds to get back.
    return base64.b64encode(hmac.new(key, f"{context} {digest}".encode(), "sha256").digest())
