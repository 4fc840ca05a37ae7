"""The billing recipes set aside only invalid events, and keep those that the nodes cannot take."""

import os
import runpy
import signal
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from counter_client import Meter, Refused
from counter_client.meter import is_invalid_event
from scripted_node import COUNTED, response

from tests.docs.pages import find_blocks, read
from tests.helpers import Process, run_node, run_program, wait_until, write_private

EXAMPLES = Path(__file__).parents[3] / "examples"
NOW = datetime.now(UTC)
TOKEN = "t" * 32
OTHER_TOKEN = "o" * 32
MAX_COUNTERS = 20
FILLERS = [f"filler/{number}" for number in range(MAX_COUNTERS + 1)]
PROXY_ERROR = response(400, {"message": "Bad Request"}, content_type="application/json")


class FaultyNode:
    """A node at which `begin_fault` stops every valid event, until `end_fault`."""

    def __init__(self, fault, folder):
        self._fault = fault
        self._tokens = folder / "tokens"
        write_private(self._tokens, f"write {TOKEN}")
        self.process = Process(
            f"--data={folder / 'usage.db'}",
            f"--token-file={self._tokens}",
            f"--secret-file={write_private(folder / 'secret', 's' * 64)}",
            f"--max-counters={MAX_COUNTERS}",
        )
        self.url = self.process.client.url
        wait_until(lambda: self.process.client.get("/readyz").ok)

    def begin_fault(self):
        if self._fault == "revoked token":
            self._reload_tokens(f"write {OTHER_TOKEN}", expected_status=401)
        elif self._fault == "read-only token":
            self._reload_tokens(f"read {TOKEN}", expected_status=403)
        else:
            statuses = [self._post(f"/increment/{name}") for name in FILLERS]
            assert statuses[-1] == 507

    def end_fault(self):
        self._reload_tokens(f"write {TOKEN}", expected_status=200)
        self._post("/increments?mode=delete", json=dict.fromkeys(FILLERS, 0))

    def _reload_tokens(self, line, expected_status):
        write_private(self._tokens, line)
        self.process.send_signal(signal.SIGHUP)
        wait_until(lambda: self._post("/increment/filler/0?amount=0") == expected_status)

    def _post(self, path, **options):
        headers = {"Authorization": f"Bearer {TOKEN}"}
        return self.process.client.post(path, headers=headers, **options).status_code


@pytest.fixture(params=["revoked token", "read-only token", "full node"])
def node(request, tmp_path):
    node = FaultyNode(request.param, tmp_path)
    yield node
    node.process.kill()


def create_message(id, time=NOW, tokens=1):
    return SimpleNamespace(id=id, customer="acme", tokens=tokens, time=time, labels={})


def test_the_guides_consumer_sets_aside_only_invalid_events(node, connect):
    old = create_message("old", time=NOW - timedelta(days=5))
    messages = [old, create_message("a"), create_message("half", tokens=0.5), create_message("b")]
    deliveries, set_aside, acknowledged = [[], messages], [], []
    queue = SimpleNamespace(
        receive=lambda _count: deliveries.pop(),
        set_aside=lambda message, reason: set_aside.append(message.id),
        acknowledge=acknowledged.extend,
    )
    meter = Meter(connect(node.url, token=TOKEN), "tokens")
    blocks = find_blocks(read("docs/guides/metering.md"), "py")
    [consumer] = [block for block in blocks if "queue.receive" in block]

    node.begin_fault()
    names = {"queue": queue, "tokens": meter, "end_fault": node.end_fault}
    exec(consumer.replace("time.sleep(5)", "end_fault()"), names)

    assert (set_aside, acknowledged) == (["old", "half"], messages)
    assert meter.usage(at=NOW) == {("acme",): 2}


def test_a_refused_record_is_not_invalid_unless_the_event_is(node, connect):
    meter = Meter(connect(node.url, token=TOKEN), "tokens")
    meter.record("a", "acme", 1, time=NOW)
    for id, amount, when in [("a", 2, NOW), ("b", 2**60, NOW), ("c", 1, NOW - timedelta(days=5))]:
        with pytest.raises(Refused) as caught:
            meter.record(id, "acme", amount, time=when)
        assert is_invalid_event(caught.value)

    node.begin_fault()
    with pytest.raises(Refused) as caught:
        meter.record("d", "bolt", 1, time=NOW)
    assert not is_invalid_event(caught.value)


def test_a_node_without_a_data_file_says_nothing_about_the_event(connect):
    with run_node() as node, pytest.raises(Refused, match="--data") as caught:
        Meter(connect(node.url), "tokens").record("a", "acme", 1, time=NOW)
    assert not is_invalid_event(caught.value)


def test_a_400_from_a_proxy_says_nothing_about_the_event(scripted_node, connect):
    with pytest.raises(Refused) as caught:
        Meter(connect(scripted_node(PROXY_ERROR)), "tokens").record("a", "acme", 1, time=NOW)
    assert not is_invalid_event(caught.value)


def test_the_budget_example_bills_a_call_once_the_fault_is_over(node, monkeypatch):
    monkeypatch.setenv("COUNTER_SERVERS", node.url)
    monkeypatch.setenv("COUNTER_TOKEN", TOKEN)
    example = SimpleNamespace(**runpy.run_path(str(EXAMPLES / "llm_budget.py")))
    with example.counters:
        reservation = example.reserve(example.Account("acme", "alice", 100, 100), "small", 100)
        node.begin_fault()
        reservation.settle(30)
        assert example.unfinished

        node.end_fault()
        wait_until(lambda: not example.unfinished)
        assert example.meter.usage(at=reservation.start) == {("acme", "small"): 30}
        assert example.counters.count("budgets/acme/team@1mo", at=reservation.start) == 30


@pytest.mark.parametrize("node", ["full node"], indirect=True)
def test_refused_bills_do_not_hold_up_a_refund(node, monkeypatch):
    monkeypatch.setenv("COUNTER_SERVERS", node.url)
    monkeypatch.setenv("COUNTER_TOKEN", TOKEN)
    example = SimpleNamespace(**runpy.run_path(str(EXAMPLES / "llm_budget.py")))
    account = example.Account("acme", "alice", 100, 100)
    with example.counters:
        *billed, cancelled = [example.reserve(account, "small", 10) for _ in range(9)]
        node.begin_fault()
        try:
            for reservation in billed:
                reservation.settle(10)
            refund = example.submit(example.retries, cancelled.repeat, cancelled.prepare_refund(10))
            wait_until(refund.done)
            assert example.counters.count("budgets/acme/team@1mo", at=cancelled.start) == 80
        finally:
            node.end_fault()
        wait_until(lambda: not example.unfinished)


def record_in_javascript(url):
    """Record an event with billing.mjs, and return what a queue's worker should do with it."""
    script = f"""
        import {{ recordUsage, Refused }} from "{(EXAMPLES / "billing.mjs").as_uri()}";
        const time = new Date("{NOW.isoformat()}");
        await recordUsage({{ id: "job-1", customer: "acme", model: "small", amount: 1, time }})
          .then(() => "acknowledge", error => (error instanceof Refused ? "set aside" : "retry"))
          .then(console.log);
    """
    environment = os.environ | {"COUNTER_SERVERS": url, "COUNTER_TOKEN": TOKEN}
    return run_program("node", "--input-type=module", "-e", script, env=environment).strip()


@pytest.mark.heavy
def test_the_javascript_example_keeps_a_valid_event(node):
    node.begin_fault()
    assert record_in_javascript(node.url) == "retry"
    node.end_fault()
    assert record_in_javascript(node.url) == "acknowledge"


@pytest.mark.heavy
def test_the_javascript_example_keeps_an_event_after_a_400_from_a_proxy(scripted_node):
    assert record_in_javascript(str(scripted_node(PROXY_ERROR))) == "retry"


@pytest.mark.heavy
@pytest.mark.parametrize(
    "responses",
    [
        [response(302, Location="/login"), response(200, content_type="text/html")],
        [response(200, {"message": "under maintenance"})],
    ],
    ids=["login page", "JSON"],
)
def test_the_javascript_example_fails_over_after_a_200_from_a_proxy(scripted_node, responses):
    proxy, node = scripted_node(*responses), scripted_node(COUNTED)
    assert record_in_javascript(f"{proxy},{node}") == "acknowledge"
    assert node.requests


@pytest.mark.heavy
def test_the_javascript_example_keeps_an_event_at_a_node_without_a_data_file():
    with run_node() as node:
        assert record_in_javascript(node.url) == "retry"
