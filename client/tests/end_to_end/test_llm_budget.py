"""examples/llm_budget.py keeps to its budgets, and bills each call once, on three real nodes."""

import asyncio
import contextlib
import itertools
import os
import re
import runpy
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
import requests
from counter_client import CounterError, OutOfBounds, Refused, Unreachable

import counter_server
from counter.cluster.protocol import SYNC
from counter.errors import Invalid
from tests.docs.pages import find_blocks, read
from tests.helpers import DEADLINE_S, Client, Process, run_node, wait_until
from tests.ports import find_free_ports

pytestmark = pytest.mark.heavy

CLIENT = Path(__file__).parents[2]
EXAMPLE = CLIENT.parent / "examples/llm_budget.py"
TEAM_BUDGET = "budgets/acme/team@1mo"
KEY_BUDGET = "budgets/acme/keys/alice@1d"
MIDNIGHT = datetime(2027, 2, 1, tzinfo=UTC).timestamp()

# Waits for a line of input, makes ten simultaneous calls of 100 each, and prints how many fit.
CALL_AT_ONCE = """
import sys
from concurrent.futures import ThreadPoolExecutor
from counter_client import OutOfBounds
import llm_budget

llm_budget.counters = llm_budget.Counters(timeout=60, deadline=60)
llm_budget.STRICT_DEADLINE_S = 60
account = llm_budget.Account("acme", sys.argv[1], key_per_day=700, team_per_month=1000)

def call(_):
    try:
        llm_budget.reserve(account, "small", 100).settle(100)
    except OutOfBounds:
        return 0
    return 1

print("ready", flush=True)
input()
print(sum(ThreadPoolExecutor(10).map(call, range(10))))
"""

# Stands in for an SDK. Each stream sends one word, and then waits for the file may-finish.
PROVIDER = """
import asyncio, pathlib

class provider:
    class Rejected(Exception):
        pass

    async def stream(prompt, max_tokens):
        if prompt == "reject":
            raise provider.Rejected
        return Stream(prompt)

class Stream:
    def __init__(self, prompt):
        self.prompt = prompt

    async def __aiter__(self):
        yield "first "
        while not pathlib.Path("may-finish").exists():
            await asyncio.sleep(0.01)
        if self.prompt == "break off":
            raise ConnectionError
        yield "last"
        self.input_tokens, self.output_tokens = 10, 2
"""
STREAM_COST = 10 * 150 + 2 * 600


def wait_for_cluster(clients):
    for client in clients:
        wait_until(lambda c=client: len(c.list_active_peers()) == 2 and c.get("/readyz").ok)


def environment_for(servers):
    return os.environ | {"COUNTER_SERVERS": servers, "PYTHONPATH": f"{CLIENT}:{EXAMPLE.parent}"}


@pytest.fixture
def start_cluster(tmp_path):
    """A function that starts three nodes in this process, and returns their addresses."""
    with contextlib.ExitStack() as stack:

        def start():
            nodes = []
            for number in range(3):
                peers = tuple(node.address for node in nodes)
                data = str(tmp_path / f"{number}.db")
                nodes.append(stack.enter_context(run_node(peers=peers, data=data)))
            wait_for_cluster(nodes)
            return [node.address for node in nodes]

        yield start


@pytest.fixture
def processes(tmp_path):
    """Three nodes in subprocesses. The first one holds the mutex token."""
    addresses = [f"127.0.0.1:{port}" for port in find_free_ports(3)]
    with contextlib.ExitStack() as stack:

        def start(index):
            node = Process(
                f"--port={addresses[index].partition(':')[2]}",
                f"--peers={','.join(addresses)}",
                f"--data={tmp_path / f'{index}.db'}",
                f"--cluster={tmp_path.name}",
            )
            stack.callback(node.kill)
            return node

        nodes = [start(index) for index in range(3)]
        wait_for_cluster(node.client for node in nodes)
        nodes[0].client.post("/increment?strict=true&timeout=60").raise_for_status()
        yield SimpleNamespace(nodes=nodes, addresses=addresses, start=start)


@pytest.fixture
def load_example(monkeypatch):
    """A function that imports the example anew, for the nodes at some addresses."""
    with contextlib.ExitStack() as stack:

        def load(addresses):
            monkeypatch.setenv("COUNTER_SERVERS", ",".join(addresses))
            example = SimpleNamespace(**runpy.run_path(str(EXAMPLE)))
            example.alice = example.Account("acme", "alice", 10**8, 10**9)
            stack.callback(example.counters.close)
            return example

        yield load


def read_totals(example, at=None):
    """Return the key's budget, the team's budget and the invoice, or None while a node is dead."""
    at = at or time.time()
    with contextlib.suppress(Refused):
        return (
            example.counters.count(KEY_BUDGET, at=at, fresh=True),
            example.counters.count(TEAM_BUDGET, at=at, fresh=True),
            sum(example.meter.usage(at=at).values()),
        )


def assert_totals(example, spent, billed):
    wait_until(lambda: read_totals(example) == (spent, spent, billed))


# Budgets


@pytest.mark.parametrize("cost", [0, 30, 100, 130])
def test_call_costs_what_it_is_settled_at(start_cluster, load_example, cost):
    example = load_example(start_cluster())
    reservation = example.reserve(example.alice, "small", 100)
    assert read_totals(example) == (100, 100, 0)
    reservation.settle(cost)
    assert read_totals(example) == (cost, cost, cost)


@pytest.mark.parametrize(("per_day", "per_month"), [(99, 100), (100, 99)])
def test_call_that_exceeds_one_budget_uses_neither(start_cluster, load_example, per_day, per_month):
    example = load_example(start_cluster())
    with pytest.raises(OutOfBounds):
        example.reserve(example.Account("acme", "alice", per_day, per_month), "small", 100)
    assert read_totals(example) == (0, 0, 0)


@pytest.mark.parametrize("amount", [-1, 0.5])
def test_negative_or_fractional_cost_changes_nothing(start_cluster, load_example, amount):
    example = load_example(start_cluster())
    reservation = example.reserve(example.alice, "small", 100)
    with pytest.raises(ValueError):
        example.reserve(example.alice, "small", amount)
    with pytest.raises(ValueError):
        reservation.settle(amount)
    assert read_totals(example) == (100, 100, 0)


@pytest.mark.parametrize(
    "team, model", [("", "small"), (b"acme", "small"), ("acme", None), ("acme", "ü" * 122)]
)
def test_a_call_that_could_not_be_billed_is_not_reserved(start_cluster, load_example, team, model):
    example = load_example(start_cluster())
    with pytest.raises(ValueError, match="team"):
        example.reserve(example.Account(team, "alice", 1000, 1000), model, 100)
    assert list(example.counters.counts()) == []


def test_simultaneous_calls_from_two_processes_never_exceed_a_budget(start_cluster, monkeypatch):
    """Each process uses another node, and the nodes hear of each other's writes a second late.

    Without `strict`, each node would thus admit seven calls before it knew of the other's.
    """
    post = counter_server.post
    addresses = []

    def post_slowly(session, address, path, *arguments, **options):
        if addresses and path == SYNC:
            time.sleep(1)
        return post(session, address, path, *arguments, **options)

    monkeypatch.setattr(counter_server, "post", post_slowly)
    addresses += start_cluster()

    with contextlib.ExitStack() as stack:
        callers = []
        for key_name, address in zip(["alice", "bob"], addresses, strict=False):
            command = [sys.executable, "-c", CALL_AT_ONCE, key_name]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            caller = subprocess.Popen(command, env=environment_for(address), **pipes)
            callers.append(stack.enter_context(caller))
            assert caller.stdout.readline() == "ready\n"
        for caller in callers:
            print(file=caller.stdin, flush=True)
        admitted = [int(caller.stdout.read()) for caller in callers]

    assert sum(admitted) == 10
    assert max(admitted) <= 7
    with Client(addresses[2]) as node:
        assert node.count(f"{TEAM_BUDGET}?fresh=true&timeout=60") == 1000


def test_call_that_spans_midnight_counts_where_it_began(wall_clock, start_cluster, load_example):
    wall_clock.now = MIDNIGHT - 1800
    example = load_example(start_cluster())
    wall_clock.now = MIDNIGHT - 60
    reservation = example.reserve(example.alice, "small", 100)
    wall_clock.now = MIDNIGHT + 60
    reservation.settle(30)
    assert read_totals(example, at=MIDNIGHT - 1) == (30, 30, 30)
    assert read_totals(example, at=MIDNIGHT) == (0, 0, 0)


# Async callers


@pytest.fixture
def stalled(start_cluster, load_example, monkeypatch):
    """The example, with one open call. Further writes set `is_waiting`, and wait for `resume()`."""
    example = load_example(start_cluster())
    example.open_call = example.reserve(example.alice, "small", 100)
    example.is_waiting, may_write = threading.Event(), threading.Event()
    example.resume = may_write.set
    increment_many = example.counters.increment_many

    def wait_and_increment(*arguments, **options):
        example.is_waiting.set()
        may_write.wait(DEADLINE_S)
        return increment_many(*arguments, **options)

    monkeypatch.setattr(example.counters, "increment_many", wait_and_increment)
    return example


def run_and_resume(example, coroutine):
    async def main():
        async with example.lifespan(None):
            try:
                await asyncio.wait_for(coroutine, DEADLINE_S / 2)
            finally:
                example.resume()

    asyncio.run(main())


def test_outage_rejects_excess_calls_and_blocks_no_dns_lookup(stalled):
    async def main():
        calls = [
            asyncio.create_task(stalled.reserve_async(stalled.alice, "small", 7)) for _ in range(40)
        ]
        errors = await asyncio.gather(*calls[16:], return_exceptions=True)
        assert {type(error) for error in errors} == {Unreachable}
        await asyncio.get_running_loop().getaddrinfo("localhost", 80)
        stalled.resume()
        await asyncio.gather(*calls[:16])

    run_and_resume(stalled, main())
    assert_totals(stalled, spent=100 + 16 * 7, billed=0)


def test_call_that_is_cancelled_while_it_reserves_is_refunded(stalled):
    async def main():
        call = asyncio.create_task(stalled.reserve_async(stalled.alice, "small", 7))
        await asyncio.to_thread(stalled.is_waiting.wait, DEADLINE_S)
        call.cancel()

    run_and_resume(stalled, main())
    assert read_totals(stalled) == (100, 100, 0)


def test_settlement_that_finds_no_thread_finishes_in_the_background(stalled):
    for _ in range(16):
        stalled.threads.submit(stalled.counters.increment_many, {"other": 1})
    run_and_resume(stalled, stalled.open_call.settle_async(30))
    assert read_totals(stalled) == (30, 30, 30)


# The guide's FastAPI application


@pytest.fixture
def app(start_cluster, load_example, tmp_path):
    """The guide's application on uvicorn. `finish()` lets the provider's streams end."""
    addresses = start_cluster()
    guide = read("docs/guides/llm-budgets.md")
    account_and_price, _, _ = find_blocks(guide, "python")[0].partition("reservation =")
    (tmp_path / "app.py").write_text(PROVIDER + account_and_price + find_blocks(guide, "py")[0])

    log = tmp_path / "uvicorn.log"
    command = [sys.executable, "-m", "uvicorn", "--port=0", "--no-access-log", "app:app"]
    environment = environment_for(",".join(addresses))
    with log.open("w") as file:
        server = subprocess.Popen(command, cwd=tmp_path, env=environment, stderr=file)
    try:
        url = wait_until(lambda: re.search(r"running on (\S+)", log.read_text()))[1]

        def chat(prompt):
            query = {"prompt": prompt}
            return requests.post(f"{url}/chat", params=query, stream=True, timeout=DEADLINE_S)

        finish = (tmp_path / "may-finish").touch
        example = load_example(addresses)
        yield SimpleNamespace(chat=chat, finish=finish, example=example, server=server, log=log)
    finally:
        server.kill()
        server.wait()


def press_stop(response):
    with response:
        assert next(response.iter_content(None)) == b"first "


def test_stream_is_billed_before_it_ends(app):
    app.finish()
    assert app.chat("hello").text == "first last"
    assert read_totals(app.example) == (STREAM_COST, STREAM_COST, STREAM_COST)


def test_stopped_streams_are_billed(app):
    """There are more streams than asyncio has threads, and all end at the same moment."""
    for _ in range(40):
        press_stop(app.chat("hello"))
    app.finish()
    assert_totals(app.example, spent=40 * STREAM_COST, billed=40 * STREAM_COST)


def test_stopped_stream_is_billed_during_a_shutdown(app):
    press_stop(app.chat("hello"))
    app.server.terminate()
    wait_until(lambda: "Waiting for application shutdown" in app.log.read_text())
    app.finish()
    app.server.wait(DEADLINE_S)
    assert read_totals(app.example) == (STREAM_COST, STREAM_COST, STREAM_COST)


def test_call_that_the_provider_rejects_is_refunded(app):
    with app.chat("reject") as response:
        assert response.status_code == 502
    assert read_totals(app.example) == (0, 0, 0)


def test_failure_to_reserve_is_logged(app, monkeypatch):
    def refuse(*_arguments, **_options):
        raise Invalid("this node is misconfigured")

    monkeypatch.setattr("counter.api.writing.write_concerns.parse", refuse)
    with app.chat("hello") as response:
        assert response.status_code == 503
    assert "this node is misconfigured" in app.log.read_text()


def test_broken_stream_keeps_its_reservation_and_is_not_billed(app):
    app.finish()
    with pytest.raises(requests.exceptions.ChunkedEncodingError), app.chat("break off") as response:
        list(response.iter_content(None))
    reserved = 1009 * 150 + 4096 * 600
    assert read_totals(app.example) == (reserved, reserved, 0)


def test_stream_that_breaks_after_stop_is_logged(app):
    press_stop(app.chat("break off"))
    app.finish()
    wait_until(lambda: "ConnectionError" in app.log.read_text())


# Nodes that fail


@pytest.mark.parametrize("victim", [0, 2], ids=["holder of the mutex token", "other node"])
def test_every_call_is_settled_once_although_a_node_is_killed(processes, load_example, victim):
    example = load_example(processes.addresses)
    costs, failures = [], []
    is_over = threading.Event()

    def keep_calling():
        for cost in itertools.cycle(range(101)):
            if is_over.is_set():
                return
            try:
                reservation = example.reserve(example.alice, "small", 100)
            except CounterError as error:
                failures.append(error)
            else:
                reservation.settle(cost)
                costs.append(cost)

    def wait_for_more(outcomes, count):
        target = len(outcomes) + count
        wait_until(lambda: len(outcomes) >= target)

    open_call = example.reserve(example.alice, "small", 100)
    with ThreadPoolExecutor(8) as pool:
        callers = [pool.submit(keep_calling) for _ in range(8)]
        try:
            wait_for_more(costs, 30)
            processes.nodes[victim].kill()
            open_call.settle(7)
            wait_for_more(failures if victim == 0 else costs, 8)
            processes.start(victim)
            wait_for_more(costs, 30)
        finally:
            is_over.set()
    for caller in callers:
        caller.result()

    wait_until(lambda: not example.unfinished)
    assert_totals(example, spent=sum(costs) + 7, billed=sum(costs) + 7)


def test_unconfirmed_reservation_is_refunded(processes, load_example):
    """While the other nodes are frozen, the first one counts a strict write but cannot copy it."""
    example = load_example(processes.addresses)
    example.reserve(example.alice, "small", 100).settle(30)

    for node in processes.nodes[1:]:
        node.send_signal(signal.SIGSTOP)
    with pytest.raises(CounterError):
        example.reserve(example.alice, "small", 100)
    assert processes.nodes[0].client.count(TEAM_BUDGET) == 130

    for node in processes.nodes[1:]:
        node.send_signal(signal.SIGCONT)
    wait_until(lambda: not example.unfinished)
    assert_totals(example, spent=30, billed=30)


def test_settlement_outlasts_an_outage_of_all_nodes(processes, load_example):
    example = load_example(processes.addresses)
    reservation = example.reserve(example.alice, "small", 100)
    for node in processes.nodes:
        node.kill()
    reservation.settle(30)

    for index in range(3):
        processes.start(index)
    wait_until(lambda: not example.unfinished)
    assert_totals(example, spent=30, billed=30)
