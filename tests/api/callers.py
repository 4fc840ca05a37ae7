"""Helpers for tokens and idempotency keys."""


def bearer(token):
    """Return the headers that send a token."""
    return {"Authorization": f"Bearer {token}"}


def is_replay(response):
    """Return whether a write, which must have succeeded, was recognized as a retry."""
    assert response.status_code == 200, response.text
    return "Idempotent-Replayed" in response.headers
