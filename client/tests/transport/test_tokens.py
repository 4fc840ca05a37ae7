"""A running client follows its token file through a rotation."""

import asyncio
import os
import sys
from datetime import UTC, datetime

import pytest
from counter_client import Event, Meter, Refused, Row
from counter_client.aio import AsyncCounters
from counter_client.testing import run_node
from counter_client.transport.tokens import Token
from scripted_node import COUNTED, GENEROUS_TIMEOUTS, response

from tests.helpers import write_private


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    """The URL of a real node that accepts only the token "new"."""
    tokens = write_private(tmp_path_factory.mktemp("node") / "tokens", "write new\n")
    with run_node("--token-file", tokens) as url:
        yield url


@pytest.fixture
def token_file(tmp_path, monkeypatch):
    """The client's token file, which has the token "old"."""
    path = tmp_path / "token"
    path.write_text("old\n")
    monkeypatch.setenv("COUNTER_TOKEN_FILE", str(path))
    return path


@pytest.fixture
def outdated(url, token_file, connect):
    """A client that has read the old token, although its file now has the new one."""
    counters = connect(url)
    token_file.write_text("new\n")
    return counters


def list_tokens(node):
    return [request.headers["Authorization"].removeprefix("Bearer ") for request in node.requests]


def test_a_write_without_a_key_counts_once(outdated):
    assert outdated.increment("unkeyed", key="") == 1


def test_a_large_batch_counts_once(outdated):
    rows = [Row(f"large/{number:040}", None, 1) for number in range(1000)]
    assert outdated.write_rows(rows).rejected == []
    assert outdated.sum("large/").total == 1000


def test_a_download_uses_the_new_token(outdated):
    assert b"".join(outdated.export_in_pieces("none/")).startswith(b"name,")


def test_a_meter_uses_the_new_token(outdated):
    event = Event("e1", "acme", 5, time=datetime.now(UTC))
    [recorded] = Meter(outdated, "calls", durable=False).record_many([event])
    assert recorded.total == 5


def test_a_buffer_uses_the_new_token(outdated):
    buffer = outdated.buffer(interval=60)
    buffer.add("buffered", 3)
    assert buffer.flush(60)
    assert outdated.count("buffered") == 3


def test_concurrent_async_calls_use_the_new_token(url, token_file):
    async def count():
        async with AsyncCounters(url, **GENEROUS_TIMEOUTS) as counters:
            token_file.write_text("new")
            return await asyncio.gather(*(counters.increment("async") for _ in range(20)))

    assert sorted(asyncio.run(count())) == list(range(1, 21))


def test_the_limits_storage_uses_the_new_token(url, token_file):
    pytest.importorskip("limits")
    from counter_client.limits import CounterStorage

    storage = CounterStorage(url.replace("http:", "counter:"), **GENEROUS_TIMEOUTS)
    token_file.write_text("new")
    assert storage.incr("LIMITER/ann/1/1/day", 86_400) == 1


def test_a_stream_opens_with_the_new_token(scripted_node, connect, token_file):
    stream = b'HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: {"count": 8}\n\n'
    node = scripted_node(COUNTED, response(401), stream)
    values = connect(node).watch()
    assert next(values) == 7
    token_file.write_text("new")
    assert next(values) == 8
    assert list_tokens(node) == ["old", "old", "new"]
    values.close()


def test_a_request_is_repeated_only_once_and_keeps_its_key(scripted_node, connect, token_file):
    node = scripted_node(response(401))
    counters = connect(node)
    token_file.write_text("new")
    for _ in range(2):
        with pytest.raises(Refused):
            counters.increment()
    assert list_tokens(node) == ["old", "new", "new"]
    assert node.keys[0] == node.keys[1]


def test_a_token_that_another_thread_has_renewed_is_worth_a_retry(token_file):
    token = Token(None)
    token_file.write_text("new")
    assert [token.renew(refused) for refused in ("old", "old", "new")] == [True, True, False]


@pytest.mark.parametrize("text", [None, "", "write new"], ids=["missing", "empty", "malformed"])
def test_an_unusable_file_is_read_again_later(scripted_node, connect, token_file, text):
    node = scripted_node(response(401), response(401), COUNTED)
    counters = connect(node)
    token_file.unlink()
    if text is not None:
        token_file.write_text(text)
    with pytest.raises(Refused):
        counters.increment()

    token_file.write_text("new")
    assert counters.increment() == 7
    assert list_tokens(node) == ["old", "old", "new"]


def test_a_file_that_was_empty_at_the_start_is_read_again(url, connect, token_file):
    token_file.write_text("")
    counters = connect(url)
    token_file.write_text("new")
    assert counters.increment("late") == 1


def test_a_relative_path_survives_a_change_of_directory(token_file, monkeypatch):
    monkeypatch.chdir(token_file.parent)
    monkeypatch.setenv("COUNTER_TOKEN_FILE", token_file.name)
    token = Token(None)
    monkeypatch.chdir("..")
    token_file.write_text("new")
    assert token.renew(refused="old")


@pytest.mark.parametrize("source", ["argument", "URL", "variable"])
def test_the_file_never_replaces_a_token_from_elsewhere(
    url, connect, token_file, monkeypatch, source
):
    token_file.write_text("new")
    if source == "variable":
        monkeypatch.setenv("COUNTER_TOKEN", "other")
    if source == "URL":
        url = url.replace("//", "//:other@")
    counters = connect(url, token="other" if source == "argument" else None)
    with pytest.raises(Refused):
        counters.count()


@pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/fd")
def test_a_pipe_is_read_only_once(token_file, monkeypatch):
    """Its descriptor may be reused for an unrelated file, which must not be sent to a node."""
    reader, writer = os.pipe()
    os.write(writer, b"piped")
    os.close(writer)
    monkeypatch.setenv("COUNTER_TOKEN_FILE", f"/dev/fd/{reader}")
    with open(reader), token_file.open() as unrelated:
        token = Token(None)
        os.dup2(unrelated.fileno(), reader)
        assert not token.renew(refused="piped")
    assert token.text == "piped"
