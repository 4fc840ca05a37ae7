"""A 200 or 202 that no node has sent, such as a gateway's maintenance page, is a failed attempt."""

from datetime import UTC, datetime

import pytest
from counter_client import Event, MayHaveCounted, Meter, Row, Unreachable
from scripted_node import COUNTED, INCREMENT_ID, response

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("one_round")]

EVENT = Event("event-1", "acme", 5, time=datetime.now(UTC))
MAINTENANCE = response(200, {"status": "maintenance"})

ANSWERS = {
    "maintenance": MAINTENANCE,
    "queued": response(202, {"status": "queued"}),
    "list": response(200, ["ok"]),
    "broken JSON": MAINTENANCE.replace(b"}", b","),
    "nginx's return 200": response(200, "back soon", "application/octet-stream"),
    "HTML": response(200, content_type="text/html"),
    "CSV": response(200, "status,maintenance", "text/csv"),
    "echo": response(200, {"id": 101, "name": "x", "counts": 1, "events": [{"amounts": {}}]}),
    "another API": response(200, {"count": 0, "total": 0, "time": 1_800_000_000_000}),
}
WRITES = {
    "increment": lambda counters: counters.increment("seats", max=100, strict=True),
    "reset": lambda counters: counters.reset("x"),
    "delete": lambda counters: counters.delete("x"),
    "write_rows": lambda counters: counters.write_rows([Row("x", None, 1)]),
    "record_many": lambda counters: Meter(counters, "tokens").record_many([EVENT]),
}
READS = ["count", "top", "sum", "export", "export_in_pieces", "ping", "now"]


@pytest.mark.parametrize("answer", ANSWERS)
@pytest.mark.parametrize("write", WRITES)
def test_a_write_may_have_counted(scripted_node, connect, write, answer):
    with pytest.raises(MayHaveCounted, match="but not from a node; check the URL"):
        WRITES[write](connect(scripted_node(ANSWERS[answer])))


@pytest.mark.parametrize("answer", ANSWERS)
@pytest.mark.parametrize("read", READS)
def test_a_read_fails(scripted_node, connect, read, answer):
    with pytest.raises(Unreachable, match="but not from a node; check the URL"):
        getattr(connect(scripted_node(ANSWERS[answer])), read)()


def test_a_strict_write_goes_to_the_next_node(scripted_node, shared_node, connect):
    counters = connect(scripted_node(MAINTENANCE), shared_node)
    assert counters.increment("behind-a-gateway", max=1, strict=True) == 1


@pytest.mark.parametrize("event", [b'{"status": "maintenance"}', b"back soon", b"[7]"])
def test_a_watch_reconnects_after_another_programs_event(
    scripted_node, connect, monkeypatch, event
):
    monkeypatch.setattr("counter_client.client.RECONNECT_DELAY_S", 0)
    head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n"
    eight = response(200, {"name": "x", "count": 8})
    values = connect(scripted_node(COUNTED, head + b"data: %b\n\n" % event, eight)).watch("x")
    assert [next(values), next(values)] == [7, 8]


def test_a_buffer_keeps_its_batch_and_its_key(scripted_node, connect):
    gateway = scripted_node(MAINTENANCE, COUNTED)
    with connect(gateway).buffer(interval=60) as views:
        views.add("x", 5)
        assert (views.flush(timeout=60), views.pending) == (False, {"x": 5})
        assert views.flush(timeout=60)
    first_key, second_key = gateway.keys
    assert first_key == second_key


@pytest.mark.parametrize(
    "fields, count",
    [({"id": INCREMENT_ID, "name": "x"}, 0), ({"name": "x", "count": 7}, 7)],
    ids=["a token that may not read", "a test of a bound"],
)
def test_a_nodes_response_may_lack_the_count_or_the_id(scripted_node, connect, fields, count):
    assert connect(scripted_node(response(200, fields))).increment("x") == count
