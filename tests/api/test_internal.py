"""The endpoints that peers call reject anything but a well-formed, signed message."""

import pytest

from counter.protocol.signing import DIGEST_HEADER, SIGNATURE_HEADER, digest_body

PATH = "/internal/push"
EMPTY_ENVELOPE = b'{"sender": "aaaaaaaa-0000-8000", "receiver": "", "number": 1, "message": null}'


def sign(node, body):
    digest = digest_body(body)
    return {DIGEST_HEADER: digest, SIGNATURE_HEADER: node.internals.signer.sign(digest, PATH)}


def test_a_signature_cannot_be_reused_for_another_body(node):
    assert node.post(PATH, data=b"[]", headers=sign(node, b"{}")).status_code == 401


@pytest.mark.parametrize(
    "body",
    [b"{", b"[" * 100_000, EMPTY_ENVELOPE],
    ids=["truncated", "deeply-nested", "no-message"],
)
def test_a_signed_but_malformed_message_is_rejected(node, body):
    assert node.post(PATH, data=body, headers=sign(node, body)).status_code == 400
