"""When conversations with other nodes begin, and who is tried again after a failure."""

import random
import socket
import threading
from math import inf
from unittest.mock import Mock

import pytest

from counter.cluster.channel import Channel, PeerRefused
from counter.cluster.links import IDLE_TIMEOUT_S, Links
from counter.runtime.config import Config
from tests.helpers import DEADLINE_S


@pytest.fixture
def links():
    config = Config(retry_workers=4, retry_backoff=0.1, retry_backoff_max=10.0)
    return Links(config, random.Random(1))


def fail(links, address, now):
    """Let a conversation begin and fail.  Returns its link."""
    links.schedule([address], now)
    link, _ = links.next(now)
    assert link.address == address
    links.failed(link, now, is_absent=False, retry=False)
    return link


def test_the_conversation_that_is_due_first_begins_first(links):
    links.schedule(["h2:1"], at=2.0)
    links.schedule(["h1:1"], at=1.0)
    assert links.next(now=0.5) == (None, 0.5)
    assert links.next(now=3.0)[0].address == "h1:1"
    assert links.next(now=3.0)[0].address == "h2:1"
    assert links.next(now=3.0) == (None, inf)


def test_several_reasons_are_one_conversation(links):
    """It is a heartbeat if one of them needs a heartbeat."""
    links.schedule(["h1:1"], at=1.0, is_heartbeat=False)
    links.schedule(["h1:1"], at=2.0, is_heartbeat=True)
    link, _ = links.next(now=1.0)
    assert link.is_heartbeat
    assert links.next(now=3.0) == (None, inf)


def test_there_is_an_interval_between_two_conversations(links):
    links.schedule(["h1:1"], at=1.0)
    link, _ = links.next(now=1.0)
    links.schedule(["h1:1"], at=1.0, interval_s=0.5)
    assert links.next(now=2.0) == (None, inf)  # the first one has not ended
    links.succeeded(link)
    assert links.next(now=1.25) == (None, 0.25)
    assert links.next(now=1.5) == (link, 0.0)


def test_the_pause_after_a_failure_is_random_and_its_limit_doubles(links):
    pauses = []
    for number in range(1, 100):
        now = 100.0 * number
        pauses.append(fail(links, "h1:1", now).retry_at - now)
        assert 0 <= pauses[-1] <= min(0.1 * 2 ** (number - 1), 10.0)
    assert max(pauses) > 9.0
    assert min(pauses[10:]) < 1.0


def test_a_node_that_has_started_is_contacted_at_once(links):
    for number in range(9):
        link = fail(links, "h1:1", now=100.0 * number)
    links.try_now("h1:1", now=800.0)
    assert links.next(now=800.0) == (link, 0.0)


def test_a_success_ends_the_pauses(links):
    link = fail(links, "h1:1", now=1.0)
    links.schedule(["h1:1"], at=1.0)
    assert links.next(now=100.0) == (link, 0.0)
    links.succeeded(link)
    assert link.failures == 0


@pytest.mark.parametrize("retry", [True, False])
def test_an_address_is_only_tried_again_if_a_peer_is_known_there(links, retry):
    links.schedule(["h1:1"], at=1.0)
    link, _ = links.next(now=1.0)
    links.failed(link, now=1.0, is_absent=True, retry=retry)
    assert links.is_absent("h1:1")
    assert (links.next(now=100.0)[0] is link) == retry


def test_addresses_that_fail_take_only_half_of_the_workers(links):
    addresses = [f"h{number}:1" for number in range(4)]
    for address in addresses:
        fail(links, address, now=1.0)
    links.schedule([*addresses, "good:1"], at=2.0)
    started = [links.next(now=100.0)[0] for _ in range(4)]
    assert sum(link is not None and link.failures > 0 for link in started) == 2
    assert "good:1" in [link.address for link in started if link is not None]


def test_an_unused_link_is_removed(links):
    links.schedule(["h1:1"], at=1.0)
    link, _ = links.next(now=1.0)
    assert links.sweep(now=1000.0) == [link]  # it is busy
    links.succeeded(link)
    link.channel = Mock()
    links.sweep(now=1.0 + IDLE_TIMEOUT_S)
    link.channel.close.assert_called()
    links.schedule(["h1:1"], at=1.0)
    assert links.next(now=1000.0)[0] is not link


def test_a_channel_reports_that_a_process_has_ended():
    channel = Channel("127.0.0.1:1", None, "localhost")  # nothing listens there
    with pytest.raises(PeerRefused):
        channel.post(b"{}", "digest", "signature", timeout_s=1.0)
    channel.close()


def test_a_channel_reports_that_a_process_ended_while_it_answered():
    """Otherwise, the incomplete answer would seem to have a wrong signature."""

    def answer_partly():
        connection, _ = server.accept()
        with connection:
            data = connection.recv(65536)
            while data and not data.endswith(b"{}"):
                data = connection.recv(65536)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n\r\n{")

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=answer_partly).start()
        channel = Channel(f"127.0.0.1:{server.getsockname()[1]}", None, "localhost")
        with pytest.raises(ConnectionError, match="incomplete"):
            channel.post(b"{}", "digest", "signature", timeout_s=DEADLINE_S)
        channel.close()
