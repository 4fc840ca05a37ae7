"""Every 3.x version must understand what 3.0.0 sent and saved, and the data files of 2.1.0.

The files beside this one come from real two-node clusters, at the time of the `noon` fixture.
Both nodes counted the key "order-1" before they met. They then wrote, reset and deleted counters,
and one of them restarted. If a test here fails, fix the code: a recording must never change.
"""

import contextlib
import json
import sqlite3
from pathlib import Path

import pytest

from counter.datafile.backups import run_transfer
from counter.rpc import messages
from counter.rpc.codec import decode, encode
from counter.rpc.signing import Signer, digest_body
from tests.helpers import wait_until, write_private

FOLDER = Path(__file__).parent
EXCHANGES = list(map(json.loads, (FOLDER / "messages-3.0.jsonl").read_bytes().splitlines()))
ENDPOINTS = {
    endpoint.path: endpoint
    for endpoint in vars(messages).values()
    if isinstance(endpoint, messages.Endpoint)
}
SECRET = "the secret that signed the recorded messages"
FIRST_NODE_ID = "1ada1514-4850-81b8"
COUNTS = {"café": -2, "orders": 5, "quota": 100, "tokens@1mo": 2**53 - 1, "visits@1d:400": 6}


def assert_has_recorded_counts(node):
    wait_until(lambda: node.get("/readyz").ok)
    assert node.get("/counts").json()["counts"] == COUNTS
    assert node.get("/count/visits@1d?last=30").json()["total"] == 16
    node.post("/increment/orders?amount=5", headers={"Idempotency-Key": "order-1"})
    assert node.count("orders") == 5


def includes(new, old):
    """Return whether a JSON value equals another, apart from fields that it adds."""
    if isinstance(old, dict):
        return all(name in new and includes(new[name], value) for name, value in old.items())
    if isinstance(old, list):
        return len(new) == len(old) and all(map(includes, new, old))
    return new == old


@pytest.mark.parametrize("exchange", EXCHANGES, ids=lambda exchange: exchange["path"])
def test_messages_are_still_encoded_and_signed_the_same_way(exchange):
    endpoint = ENDPOINTS[exchange["path"]]
    signer = Signer([SECRET.encode()], "counter")
    context = endpoint.path
    for part, message_type in (("request", endpoint.request), ("response", endpoint.response)):
        body = exchange[part]["body"].encode()
        assert includes(json.loads(encode(decode(body, message_type))), json.loads(body))
        signature = exchange[part]["headers"]["counter-signature"]
        assert signer.sign(digest_body(body), context) == signature
        context = signature


def test_node_answers_the_recorded_requests(noon, start_node, tmp_path, monkeypatch):
    monkeypatch.setattr("counter.rpc.messages.new_node_id", lambda: FIRST_NODE_ID)
    node = start_node(secret_file=write_private(tmp_path / "secret", SECRET))
    answered = set()
    for exchange in EXCHANGES:
        path, request = exchange["path"], exchange["request"]
        if json.loads(exchange["response"]["body"])["sender"] == FIRST_NODE_ID:
            response = node.post(path, headers=request["headers"], data=request["body"].encode())
            assert response.json()["message"] is not None
            answered.add(path.removeprefix("/internal/"))
    assert answered == {"hello", "heartbeat", "push", "pull", "handoff", "adopt"}


def test_recorded_pages_add_up_to_the_same_counts(noon, node):
    pages = {"/internal/push": "request", "/internal/pull": "response"}
    for exchange in EXCHANGES:
        if part := pages.get(exchange["path"]):
            page = decode(exchange[part]["body"].encode(), messages.Page).message
            for change in (*page.cancellations, *page.deltas):
                node.app.store.merge(change)
    assert_has_recorded_counts(node)


@pytest.mark.parametrize("version", ["2.1", "3.0"])
def test_data_file_loads_with_the_same_counts_and_members(noon, start_node, tmp_path, version):
    with contextlib.closing(sqlite3.connect(tmp_path / "data")) as db:
        db.executescript((FOLDER / f"data-{version}.sql").read_text(encoding="utf-8"))
        db.executescript("UPDATE cluster SET place = ''")  # the members of a copy are ignored
    node = start_node(data=str(tmp_path / "data"), join_timeout=0)
    assert_has_recorded_counts(node)
    peers = node.get("/peers").json()["peers"]
    assert [(peer["address"], peer["state"]) for peer in peers] == [("127.0.0.1:2", "dead")]


def test_backup_is_restored_with_the_same_counts(noon, start_node, tmp_path):
    run_transfer("restore", [f"--data={tmp_path / 'data'}", str(FOLDER / "backup-3.0.jsonl")])
    assert_has_recorded_counts(start_node(data=str(tmp_path / "data")))
