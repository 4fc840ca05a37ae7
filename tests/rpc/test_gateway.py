"""The endpoints that peers call reject anything but a well-formed, signed message."""

import pytest

from counter.config import Config
from counter.rpc.signing import DIGEST_HEADER, SIGNATURE_HEADER, Signer, digest_body
from tests.helpers import wait_until

PATH = "/internal/push"
EMPTY_ENVELOPE = (
    b'{"protocol":3,"sender":"aaaaaaaa-0000-8000","receiver":"","number":1,"message":null}'
)


def sign(body):
    digest = digest_body(body)
    return {DIGEST_HEADER: digest, SIGNATURE_HEADER: Signer([], "counter").sign(digest, PATH)}


def test_a_signature_cannot_be_reused_for_another_body(node):
    assert node.post(PATH, data=b"[]", headers=sign(b"{}")).status_code == 401


@pytest.mark.parametrize(
    "body",
    [b"{", b"[" * 100_000, EMPTY_ENVELOPE],
    ids=["truncated", "deeply-nested", "no-message"],
)
def test_a_signed_but_malformed_message_is_rejected(node, body):
    assert node.post(PATH, data=body, headers=sign(body)).status_code == 400


def test_a_new_node_that_only_an_incompatible_one_calls_stays_unready(start_node, monkeypatch):
    monkeypatch.setattr(Config, "discovery_period", 9999.0)
    monkeypatch.setattr("counter.api.readiness.STARTUP_MARGIN_S", -9999.0)  # do not hold /readyz
    node = start_node()
    body = b'{"protocol": 4}'
    assert node.post(PATH, data=body, headers=sign(body)).status_code == 400
    wait_until(lambda: "incompatible peer protocol versions 4 and 3" in node.get("/readyz").text)
