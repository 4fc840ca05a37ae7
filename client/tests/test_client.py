"""The `Counters` API, against a real node."""

import os
import pickle
import subprocess
import sys
import threading
import time
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from counter_client import (
    Count,
    Counters,
    MayHaveCounted,
    OutOfBounds,
    Refused,
    Row,
    Unreachable,
    escape_name,
)
from counter_client.testing import run_node
from scripted_node import COUNTED, CUT, GENEROUS_TIMEOUTS, response

from counter.model.names import parse_name
from tests.certificates import make_authority, make_certificate
from tests.helpers import write_private

CLIENT = Path(__file__).parents[1]


def test_writes_return_the_new_values(counters):
    assert counters.increment("writes", 5) == 5
    assert counters.increment_many({"writes": 1, "writes/ü": 2}) == {"writes": 6, "writes/ü": 2}
    assert counters.reset("writes", 9) == 9
    assert counters.count("writes", after=counters.delete("writes").id) == 0
    assert counters.count("writes/ü") == 2


def test_key_counts_once(counters):
    assert not counters.increment("keyed", 5, key="once").replayed
    retry = counters.increment("keyed", 5, key="once")
    assert (retry, retry.replayed) == (5, True)
    with pytest.raises(Refused):
        counters.increment("keyed", 6, key="once")


def test_empty_key_is_not_sent(scripted_node, connect):
    node = scripted_node(COUNTED)
    connect(node).increment(key="")
    assert node.keys == [None]


def test_key_is_rejected_once_it_is_older_than_its_ttl(counters):
    old_key = {"key": "old", "key_time": time.time() - 7200}
    with pytest.raises(Refused) as caught:
        counters.increment("late", **old_key)
    assert caught.value.type == "/problems/key-too-old"
    assert counters.increment("late", **old_key, key_ttl=86_400.0) == 1


def test_values_beyond_the_precision_of_a_float_are_exact(counters):
    assert [counters.increment("large", 2**53 - 1) for _ in range(3)][-1] == 3 * (2**53 - 1)


def test_rows_have_their_own_times_and_fail_one_by_one(counters):
    today = counters.current_window("rows@1d").start
    rows = [Row("rows@1d", today - timedelta(1), 1), Row("rows@1d", today, 2)]
    too_old = Row("rows@1d", "2001-01-01", 4)
    assert [row for row, _ in counters.write_rows([too_old, *rows]).rejected] == [too_old]
    window = counters.current_window("rows@1d")
    assert (window.previous_amount, window.amount) == (1, 2)
    assert window.ends_at == today.timestamp() + 86_400


def test_watch_yields_the_value_and_its_changes(counters):
    values = counters.watch("watched")
    for total in (0, 3, 6):
        assert next(values) == total
        counters.increment("watched", 3)
    values.close()


def test_watch_fails_over(scripted_node, connect, monkeypatch):
    monkeypatch.setattr("counter_client.client.RECONNECT_DELAY_S", 0)
    head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n"
    cut_short = head + b'data: {"count": 7}\n\n:\n\ndata: {"count": 8}\n\ndata: {"co'
    first = scripted_node(COUNTED, cut_short, response(503))
    second = scripted_node(response(200, {"count": 8}), head + b'data: {"count": 9}\n\n')
    values = connect(first, second).watch("x")
    assert [next(values) for _ in range(3)] == [7, 8, 9]
    values.close()


def test_tls_with_a_token(tmp_path, one_round):
    make_authority(tmp_path)
    make_certificate(tmp_path, "node")
    ca, certificate, key = (str(tmp_path / name) for name in ("ca.crt", "node.crt", "node.key"))
    tokens = write_private(tmp_path / "tokens", "write secret\n")
    with run_node("--tls-cert", certificate, "--tls-key", key, "--token-file", tokens) as url:
        url = url.replace("http://", "https://")
        with Counters(url, ca_file=ca, token="secret", **GENEROUS_TIMEOUTS) as counters:
            assert [counters.increment("x") for _ in range(3)] == [1, 2, 3]
        with Counters(url, ca_file=ca, **GENEROUS_TIMEOUTS) as counters, pytest.raises(Refused):
            counters.increment("x")
        with Counters(url, **GENEROUS_TIMEOUTS) as counters:
            with pytest.raises(Unreachable, match="certificate verify failed"):
                counters.increment("x")


def test_timeout_may_exceed_the_servers_maximum_wait(shared_node, connect):
    counters = connect(shared_node, timeout=150, deadline=150)
    assert counters.increment("patient") == 1
    assert counters.count("patient") == 1


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")
def test_forks_share_no_connections(shared_node, connect):
    counters = connect(shared_node)
    counters.increment("forks")
    children = []
    for _ in range(3):
        child = os.fork()
        if child == 0:
            for _ in range(50):
                counters.increment("forks")
            os._exit(0)
        children.append(child)
    for _ in range(50):
        counters.increment("forks")
    assert [os.waitpid(child, 0)[1] for child in children] == [0, 0, 0]
    assert counters.count("forks") == 201


def test_threads_share_a_client(shared_node, connect):
    counters = connect(shared_node)

    def work():
        for _ in range(50):
            counters.increment("threads")

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert counters.count("threads") == 400


@pytest.mark.parametrize("servers", ["", "ftp://:secret@a", "http://", []])
def test_invalid_servers_are_rejected(servers):
    with pytest.raises(ValueError) as caught:
        Counters(servers)
    assert "secret" not in str(caught.value)


def test_missing_certificate_is_reported_by_the_constructor():
    with pytest.raises(OSError, match="/none"):
        Counters("https://localhost", ca_file="/none")


def test_settings_come_from_the_environment(monkeypatch, scripted_node, tmp_path):
    node = scripted_node(COUNTED)
    (tmp_path / "token").write_text("secret\n")
    monkeypatch.setenv("COUNTER_SERVERS", f"{node}")
    monkeypatch.setenv("COUNTER_TOKEN_FILE", str(tmp_path / "token"))
    with Counters() as counters:
        counters.increment()
    assert node.requests[0].headers["Authorization"] == "Bearer secret"


def test_count_is_an_int_with_details(shared_node, connect):
    count = connect(shared_node).increment("details")
    assert isinstance(count, Count) and count + 1 == 2
    assert count.acks == 1
    assert count.replayed is False
    assert pickle.loads(pickle.dumps(count)).id == count.id


def test_run_node_kills_a_node_that_hangs_during_startup(tmp_path, monkeypatch):
    (tmp_path / "counter_server.py").write_text("import signal; signal.pause()")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("counter_client.testing.STARTUP_TIMEOUT_S", 0.1)
    with pytest.raises(RuntimeError, match="did not start"), run_node():
        pass


def test_run_node_does_not_need_pytest():
    program = "import sys; sys.modules['pytest'] = None; import counter_client.testing"
    subprocess.run([sys.executable, "-c", program], check=True, cwd=CLIENT)


@pytest.mark.parametrize(
    "method, argument",
    [
        ("increment", "ttl"),
        ("increment_many", {"ttl": 1}),
        ("write_rows", [Row("ttl", None, 1)]),
        ("reset", "ttl"),
        ("delete", "ttl"),
    ],
)
def test_every_write_sends_the_ttl_of_its_key(counters, method, argument):
    with pytest.raises(Refused, match="from 60"):
        getattr(counters, method)(argument, key="too-short", key_ttl=59)


def test_bounds(counters):
    assert counters.increment("quota@1mo", 5, max=5) == 5
    assert counters.increment("quota@1mo", 0, max=5) == 5
    with pytest.raises(OutOfBounds) as caught:
        counters.increment("quota@1mo", -6, min=0)
    assert caught.value.count == 5
    assert 0 < caught.value.retry_after <= 31 * 86_400


@pytest.mark.parametrize("name", ["late@1d", "late@1w", "late@1mo"])
def test_late_event_counts_in_its_own_window(counters, name):
    [(start, _)] = counters.windows(name, last=1)
    counters.increment(name, 2, at=start - timedelta(microseconds=1))
    counters.increment_many({name: 3}, at=start.timestamp())
    assert [count for _, count in counters.windows(name, last=2)] == [2, 3]


def test_naive_datetime_is_rejected(counters):
    with pytest.raises(ValueError, match="time zone"):
        counters.increment("x@1d", at=datetime.now())


def test_escaped_names_are_valid_and_distinct():
    texts = ["/@a", "/%40a", "..", "a/./b", "a\n", "\udcff", "ü" * 200, "ü" * 201, "/." * 200]
    names = set(map(escape_name, texts))
    assert len(names) == len(texts)
    assert not any("@" in name for name in names)
    assert {parse_name(name).counter for name in names} == names
    assert escape_name("views//über uns/") == "views//über uns/"


@pytest.mark.parametrize("credentials", [":s3/cret", "user:s3%2Fcret"])
def test_token_in_a_url_is_sent_but_never_shown(
    scripted_node, connect, one_round, caplog, credentials
):
    caplog.set_level("DEBUG")
    node = scripted_node(CUT)
    with pytest.raises(MayHaveCounted) as caught:
        connect(str(node).replace("//", f"//{credentials}@")).increment()
    assert node.requests[0].headers["Authorization"] == "Bearer s3/cret"
    assert "cret" not in f"{caught.value!r} {caught.value.tries} {caplog.text}"
