"""Replayed and misdirected requests are harmless."""

from types import SimpleNamespace

import pytest

from counter.protocol.errors import WrongPeer
from counter.protocol.messages import Empty, Envelope, HandoffRequest
from counter.protocol.rpc import Caller, Rpc

REQUEST = HandoffRequest({})


@pytest.fixture
def calls():
    """The `Caller` of each request that reached the server's handler."""
    return []


@pytest.fixture
def server(calls):
    def handle(_request, caller):
        calls.append(caller)
        return Empty()

    server = Rpc("server", transport=None)
    server.register(HandoffRequest, handle)
    return server


@pytest.fixture
def client(server):
    return Rpc("client", SimpleNamespace(send=lambda _, request, __: server.dispatch(request)))


def test_the_latest_request_is_a_retry_and_older_ones_are_dropped(server, calls):
    for number in (5, 5, 4, 6, 5):  # new, retried, outdated, new, outdated
        server.dispatch(Envelope("client", "server", number, REQUEST))
    assert [caller.is_retry for caller in calls] == [False, True, False]


def test_a_request_for_another_process_is_not_handled(client, calls):
    with pytest.raises(WrongPeer):
        client.call("h1:1", "predecessor", REQUEST, policy=None)
    assert calls == []


def test_a_sender_whose_numbers_are_behind_catches_up(client, server, calls):
    server.dispatch(Envelope("client", "server", 1000, REQUEST))
    assert client.call("h1:1", "server", REQUEST, policy=None) == Empty()
    assert calls == 2 * [Caller("client", is_retry=False)]
