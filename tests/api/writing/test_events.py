"""POST /events: many keyed writes in one request, each with its own outcome."""

import time

import pytest

from counter.api.writing.events import MAX_EVENTS
from tests.api.callers import bearer, is_replay
from tests.helpers import get_problem


def event(key, amounts=None, **fields):
    return {"idempotency_key": key, "amounts": amounts or {"a": 1}, **fields}


def post(node, *events, query="", **options):
    return node.post(f"/events?{query}", json={"events": events}, **options)


def list_field(response, field):
    return [outcome.get(field) for outcome in response.json()["events"]]


def test_events_are_applied_in_order(node):
    response = post(node, event("1", {"a": 5}), event("2", {"a": 2, "u@1d:unique": "alice"}))
    assert response.status_code == 200
    assert list_field(response, "counts") == [{"a": 5}, {"a": 7, "u@1d:unique": 1}]


def test_an_event_counts_once_however_it_is_sent(cluster):
    node, peer, _ = cluster
    now = int(time.time())
    amounts = {"a@1d": 5, "b": 1}

    def send_alone(key):
        headers = {"Idempotency-Key": key}
        return node.post(f"/increments?at={now}&acks=3", json=amounts, headers=headers)

    first, second = event("1", amounts, at=now), event("2", amounts, at=now)
    send_alone("1")
    response = post(node, first, second, second, query="acks=3")
    assert list_field(response, "replayed") == [True, False, True]
    assert list_field(post(peer, second, first), "replayed") == [True, True]
    assert is_replay(send_alone("2"))
    assert peer.count("b") == 2


def test_an_event_has_its_own_time_and_ttl(clock, node):
    two_hours_ago = clock.now - 7200
    response = post(
        node,
        event("1", idempotency_time=two_hours_ago),
        event("2", idempotency_time=two_hours_ago, idempotency_ttl=86_400),
        event("3", idempotency_time=clock.now + 7200),
        event("4", idempotency_time=None, idempotency_ttl=None, at=None),
    )
    types = ["/problems/key-too-old", None, "/problems/time-in-future", None]
    assert list_field(response, "type") == types


def test_the_key_that_a_proxy_adds_to_the_request_is_ignored(node):
    for key in "1", "2":
        assert post(node, event(key), headers={"Idempotency-Key": "request"}).status_code == 200
    assert node.count("a") == 2


@pytest.mark.parametrize(
    ("bad", "status", "detail"),
    [
        ("a", 400, "must be a JSON object"),
        ({"amounts": {"a": 1}}, 400, "idempotency_key"),
        (event(7), 400, "idempotency_key"),
        (event("undefined"), 400, "unset variable"),
        ({"idempotency_key": "x"}, 400, "1 to 1000 amounts"),
        (event("x", {"a": 1, "b": 1.5}), 400, "must be an integer"),
        (event("x", {"a": {"max": 9}}), 400, "cannot have min or max"),
        (event("x", strict=True), 400, "unknown field 'strict'"),
        (event("x", at=[]), 400, "must be a string or a number"),
        (event("x", at="2027-01"), 400, "requires a windowed counter"),
        (event("x", {"a": 1, "b@1d": 1}, at="1999-01-01"), 400, "kept"),
        (event("x", idempotency_ttl=1), 400, "Idempotency-TTL"),
        (event("first", {"a": 9}), 422, "different request"),
        (event("x", {"a": 1, "b": 1, "c": 1}), 507, "--max-counters"),
    ],
)
def test_a_bad_event_changes_nothing_and_blocks_no_other(start_node, bad, status, detail):
    node = start_node(max_counters=2)
    response = post(node, event("first"), bad, event("last"))
    assert response.status_code == 207
    assert list_field(response, "status") == [200, status, 200]
    assert detail in list_field(response, "detail")[1]
    assert node.get("/counts").json()["counts"] == {"a": 2}


def test_an_event_that_meets_a_limit_is_reported_to_the_operator(start_node):
    node = start_node(max_counters=2)
    post(node, event("1", {"a": 1, "b": 1, "c": 1}))
    assert "--max-counters" in node.get("/peers").json()["problems"][0]


@pytest.mark.parametrize(
    ("query", "body"),
    [
        ("", [event("1")]),
        ("", {"events": []}),
        ("", {"events": [event("1")], "acks": 2}),
        ("", {"events": [event("1")] * (MAX_EVENTS + 1)}),
        ("", {"events": [event(key, {"a": [[None, 1]] * 501}) for key in "12"]}),
        ("strict=true", {"events": [event("1")]}),
        ("max=1", {"events": [event("1")]}),
        ("durable=true", {"events": [event("1")]}),  # The node has no data file.
    ],
)
def test_a_bad_request_changes_nothing(node, query, body):
    assert node.post(f"/events?{query}", json=body).status_code == 400
    assert node.count("a") == 0


def test_what_a_full_node_skips_is_in_the_metrics(start_node):
    node = start_node(max_counters=1)
    assert post(node, event("1"), event("2", {"b": 1}), {}).status_code == 207
    assert node.post("/increments", json={"c": 1}, headers={"Prefer": "handling=lenient"}).ok
    assert 'counter_writes_skipped_total{status="507"} 2\n' in node.get("/metrics").text


def test_a_tenant_may_write_only_its_own_counters_and_has_its_own_keys(start_with_tokens):
    node = start_with_tokens("write acme acme/\nwrite bolt bolt/\ncount - acme/")
    events = event("1", {"acme/a": 1}), event("1", {"bolt/a": 1})

    assert post(node, *events).status_code == 401
    assert list_field(post(node, *events, headers=bearer("acme")), "status") == [200, 403]
    response = post(node, *events, headers=bearer("bolt"))
    assert list_field(response, "status") == [403, 200]
    assert list_field(response, "replayed") == [None, False]


def test_an_unmet_concern_outranks_a_rejected_event(node):
    response = post(node, event("1"), {}, query="acks=2&timeout=0")
    assert response.status_code == 202
    assert response.json()["acks"] == 1
    assert list_field(response, "status") == [200, 400]


def test_a_request_whose_events_are_all_rejected_has_nothing_to_wait_for(node):
    assert post(node, {}, query="acks=2").status_code == 207


def test_a_key_table_that_fills_halfway_interrupts_the_request(start_node):
    node = start_node(max_idempotency_keys=2)
    for _attempt in range(2):
        response = post(node, event("1"), event("2"), event("3"))
        assert get_problem(response) == (503, "interrupted")
        assert "--max-idempotency-keys" in response.json()["detail"]
        assert response.headers["Retry-After"] == "10"

    assert get_problem(post(node, {}, event("3"))) == (503, "keys-full")
    assert node.count("a") == 2


def test_a_node_that_stops_halfway_interrupts_the_request(node, monkeypatch):
    store = node.app.store
    real_apply = store.apply

    def apply_and_stop(write, *, now):
        result = real_apply(write, now=now)
        store.close(successor_id=None)
        return result

    monkeypatch.setattr(store, "apply", apply_and_stop)
    assert get_problem(post(node, event("1"), event("2"))) == (503, "interrupted")
    assert get_problem(post(node, event("1"), event("2"))) == (503, "stopping")
    assert node.count("a") == 1
