"""Error trackers report the variables of every frame of an error, so none may hold the token."""

import asyncio
import socket
from datetime import UTC, datetime

import pytest
from counter_client import CounterError, Counters, Event, Meter
from counter_client.aio import AsyncCounters
from scripted_node import COUNTED, CUT, DEAD_NODE, HANG, response

TOKEN = "s3cr3t-s3cr3t"
NOW = datetime.now(UTC)
SHORT_TIMEOUTS = {"timeout": 0.05, "deadline": 0.2}

CALLS = {
    "increment": lambda client: client.blocking.increment("x"),
    "export": lambda client: client.blocking.export_in_pieces(),
    "record": lambda client: Meter(client.blocking, "calls").record("e1", "acme", 1, time=NOW),
    "record_many": lambda client: Meter(client.blocking, "calls").record_many(
        [Event("e1", "acme", 1, time=NOW)]
    ),
    "async": lambda client: asyncio.run(client.increment("x")),
}


def find_leaks(error):
    """Return where an error, or one in its chain, shows the token outside this file."""
    if error is None:
        return []
    leaks = ["the message"] if TOKEN in f"{error} {error!r}" else []
    traceback = error.__traceback__
    while traceback:
        frame = traceback.tb_frame
        if frame.f_code.co_filename != __file__ and TOKEN in repr(frame.f_locals):
            leaks.append(frame.f_code.co_name)
        traceback = traceback.tb_next
    return leaks + find_leaks(error.__cause__) + find_leaks(error.__context__)


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize(
    "action", [response(403), HANG, CUT, None], ids=["refuses", "hangs", "disconnects", "down"]
)
def test_a_failed_call_hides_the_token(scripted_node, one_round, action, call):
    url = str(scripted_node(action)) if action else DEAD_NODE
    with pytest.raises(CounterError) as caught:
        call(AsyncCounters(url, token=TOKEN, **SHORT_TIMEOUTS))
    assert find_leaks(caught.value) == []


def test_a_stream_that_fails_to_open_hides_the_token(scripted_node, connect, one_round):
    values = connect(scripted_node(COUNTED, CUT, response(403)), token=TOKEN).watch()
    with pytest.raises(CounterError) as caught:
        list(values)
    assert find_leaks(caught.value) == []


def test_an_interrupted_call_hides_the_token(scripted_node, connect, monkeypatch):
    """A worker that gunicorn times out gets SystemExit from a signal handler, wherever it is."""

    def exit_worker(*_arguments):
        raise SystemExit(1)

    counters = connect(scripted_node(HANG), token=TOKEN)
    monkeypatch.setattr(socket.socket, "sendall", exit_worker)
    with pytest.raises(SystemExit) as caught:
        counters.increment("x")
    assert find_leaks(caught.value) == []


@pytest.mark.parametrize("client_class", [Counters, AsyncCounters])
@pytest.mark.parametrize(
    "options",
    [
        {"servers": f"ftp://:{TOKEN}@box1"},
        {"servers": f"http://:{TOKEN}@box1", "timeout": -1},
        {"token": f"write {TOKEN}"},
        {"token": TOKEN.encode()},
        {"token": TOKEN, "ca_file": "/none"},
    ],
    ids=["URL", "timeout", "token", "bytes", "certificate"],
)
def test_an_invalid_argument_hides_the_token(client_class, options):
    with pytest.raises((TypeError, ValueError, OSError)) as caught:
        client_class(**options)
    assert find_leaks(caught.value) == []


def test_an_invalid_token_file_stays_hidden(tmp_path, monkeypatch):
    (tmp_path / "tokens").write_text(f"write {TOKEN}\n")
    monkeypatch.setenv("COUNTER_TOKEN_FILE", str(tmp_path / "tokens"))
    with pytest.raises(ValueError, match="one word") as caught:
        Counters()
    assert find_leaks(caught.value) == []


@pytest.mark.parametrize("action", [response(401), CUT], ids=["refuses", "disconnects"])
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize("new_text", [f"{TOKEN}-new", f"write {TOKEN}-new"])
def test_a_rotation_hides_both_tokens(
    scripted_node, one_round, tmp_path, monkeypatch, new_text, call, action
):
    (tmp_path / "token").write_text(f"{TOKEN}-old")
    monkeypatch.setenv("COUNTER_TOKEN_FILE", str(tmp_path / "token"))
    client = AsyncCounters(str(scripted_node(response(401), action)))
    (tmp_path / "token").write_text(new_text)
    with pytest.raises(CounterError) as caught:
        call(client)
    assert find_leaks(caught.value) == []


@pytest.mark.parametrize("scheme", ["counter", "async+counter"])
@pytest.mark.parametrize("address, options", [("box 1", {}), ("box1", {"timeuot": 1})])
def test_an_invalid_storage_hides_the_token(scheme, address, options):
    schemes = pytest.importorskip("limits.storage").SCHEMES
    pytest.importorskip("counter_client.limits")
    with pytest.raises((TypeError, ValueError)) as caught:
        schemes[scheme](f"{scheme}://:{TOKEN}@{address}", **options)
    assert find_leaks(caught.value) == []


def test_the_callers_own_error_keeps_its_variables(scripted_node, connect, one_round):
    """That error is in the chain if the application counts its failures in an `except` block."""

    def check_out(order):
        raise LookupError(order)

    counters = connect(scripted_node(CUT), token=TOKEN)
    try:
        check_out(17)
    except LookupError as error:
        with pytest.raises(CounterError) as caught:
            counters.increment("failures")
        assert error.__traceback__.tb_next.tb_frame.f_locals == {"order": 17}
    assert find_leaks(caught.value) == []
