"""Replayed and misdirected requests are declined."""

from unittest.mock import Mock

import pytest

from counter.rpc.client import PeerClient, Target
from counter.rpc.dispatcher import Dispatcher
from counter.rpc.errors import PeerError
from counter.rpc.messages import HANDOFF, HEARTBEAT, PROTOCOL_VERSION, PULL, PUSH, Envelope


@pytest.fixture
def handler():
    return Mock(return_value="response")


@pytest.fixture
def server(handler):
    return Dispatcher("server", dict.fromkeys([HEARTBEAT, PUSH, PULL, HANDOFF], handler))


@pytest.fixture
def client(server):
    client = PeerClient("client", own_port=1, signer=None, sessions=None)
    client.deliver = lambda _address, endpoint, request, _: server.dispatch(endpoint, request)
    return client


def is_handled(server, endpoint, number):
    request = Envelope(PROTOCOL_VERSION, "client", "server", number, "request")
    return server.dispatch(endpoint, request).message is not None


def test_the_latest_push_can_be_retried_but_older_ones_are_declined(server):
    handled = [is_handled(server, PUSH, number) for number in (5, 5, 4, 6, 5)]
    assert handled == [True, True, False, True, False]


@pytest.mark.parametrize("endpoint", [PULL, HANDOFF], ids=lambda endpoint: endpoint.path)
def test_a_request_that_reveals_counts_or_passes_a_replica_on_is_handled_once(server, endpoint):
    assert [is_handled(server, endpoint, 5) for _ in range(2)] == [True, False]


@pytest.mark.parametrize("receiver", ["predecessor", ""])
def test_a_request_for_another_node_is_not_handled(client, handler, receiver):
    with pytest.raises(PeerError, match="declined"):
        client.call(Target(receiver, "h1:1"), PUSH, "request", policy=None)
    handler.assert_not_called()


def test_a_heartbeat_that_was_overtaken_is_sent_again(client, server):
    is_handled(server, HEARTBEAT, number=2)
    assert client.call(Target("server", "h1:1"), HEARTBEAT, "request", policy=None) == "response"


def test_any_node_identifies_itself(client):
    assert client.identify("h1:1", policy=None) == Target("server", "h1:1")
