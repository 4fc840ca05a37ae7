"""Each bulk command, stopped in each phase: its exit status, and whether its advice is right."""

import re
import secrets
import signal
from typing import NamedTuple

import pytest
from counter_client import MayHaveCounted
from counter_client.testing import run_node
from counter_client.transport.node import Node
from log_lines import day, log_line
from write_requests import changes_counts

from tests.helpers import write_private
from tests.ports import find_free_port

PAGES = range(12)


class Job(NamedTuple):
    """A command line, and what each page counts under old/ and new/ before and after it."""

    command: str
    before: dict[str, int]
    after: dict[str, int]


JOBS = {
    "import": Job("import {csv}", {}, {"new": 2}),
    "import --add": Job("import {csv} --add --key {site}", {"new": 5}, {"new": 7}),
    "import --set": Job("import {csv} --set", {"new": 5}, {"new": 2}),
    "import-log": Job("import-log {log} --data-site {site}", {}, {"new": 1}),
    "move": Job("move --prefix {root}old/ {root}new/ --yes", {"old": 3, "new": 5}, {"new": 8}),
    "delete": Job("delete --prefix {root}old/ --yes", {"old": 3, "new": 5}, {"new": 5}),
}

STATUSES = {
    "check": {"SIGINT": 130, "SIGTERM": 130, "refusal": 1, "dead node": 69},
    "first batch": {"SIGINT": 130, "SIGTERM": 130, "refusal": 1, "dead node": 69},
    "later batch": {"SIGINT": 130, "SIGTERM": 130, "refusal": 75, "dead node": 75},
    "confirm": {"SIGINT": 130, "SIGTERM": 130, "refusal": 75, "dead node": 75},
}


@pytest.fixture(scope="module")
def shared_node(tmp_path_factory):
    """A node that can refuse a token, and whose data file gives a barrier something to wait for."""
    folder = tmp_path_factory.mktemp("stops")
    tokens = write_private(folder / "tokens", "write admin")
    with run_node(f"--token-file={tokens}", f"--data={folder / 'counts.db'}") as url:
        yield url


def find_phase(request, batches_sent):
    """Return the phase that a request belongs to, or None if several phases send its like."""
    if request.path == "/increments" and changes_counts(request):
        return "later batch" if batches_sent else "first batch"
    if batches_sent:
        return "confirm" if request.query.get("durable") else None
    return "check" if request.path == "/counts" or request.query.get("dry_run") else None


@pytest.fixture
def run_until(run, connect, shared_node, monkeypatch, one_round):
    """A function that runs the command, and stops it at the first request of a phase.

    From then on, a "refusal" sends each request with a revoked token, and a "dead node" sends it to
    a closed port. A signal or a death at a later batch comes after the node has counted that batch.
    """
    send = Node.send
    clients = {
        "refusal": connect(shared_node, token="revoked"),
        "dead node": connect(f"127.0.0.1:{find_free_port()}"),
    }

    def run_until(phase, cause, arguments):
        batches_sent, has_stopped = 0, False

        def send_or_stop(node, request, *options):
            nonlocal batches_sent, has_stopped
            current = find_phase(request, batches_sent)
            if current != phase and not has_stopped:
                batches_sent += current in ("first batch", "later batch")
                return send(node, request, *options)

            is_response_lost = phase == "later batch" and cause != "refusal" and not has_stopped
            has_stopped = True
            if is_response_lost:
                send(node, request, *options)
            if cause.startswith("SIG"):
                signal.raise_signal(signal.Signals[cause])
            if is_response_lost:
                raise MayHaveCounted("the connection was reset")
            return send(clients[cause].transport.failover.nodes[0], request, *options)

        with monkeypatch.context() as patch:
            patch.setattr(Node, "send", send_or_stop)
            return run(*arguments)

    return run_until


@pytest.mark.parametrize("cause", STATUSES["check"])
@pytest.mark.parametrize("phase", STATUSES)
@pytest.mark.parametrize("job", JOBS.values(), ids=JOBS)
def test_a_stopped_command_tells_the_truth_and_its_advice_finishes_the_job(
    run, run_until, connect, shared_node, tmp_path, monkeypatch, job, phase, cause
):
    monkeypatch.setenv("COUNTER_TOKEN", "admin")
    for module in ("values", "cli.mover.writing"):  # This makes at least three batches.
        monkeypatch.setattr(f"counter_client.{module}.MAX_BATCH_BYTES", 250)
    counters = connect(shared_node)
    site = secrets.token_hex(8)
    root = f"views/site:{site}/"

    def for_each_page(counts):
        return {f"{root}{part}/{page}@1d": counts[part] for part in counts for page in PAGES}

    def read_counts():
        return {name: count for name, count in counters.counts(root, at=day(3)) if count}

    if job.before:
        counters.increment_many(for_each_page(job.before), at=day(3))
    csv, log = tmp_path / "rows.csv", tmp_path / "access.log"
    csv.write_text("".join(f"{root}new/{page}@1d,{day(3)},2\n" for page in PAGES))
    log.write_text("".join(log_line(f"/new/{page}", days_ago=3) for page in PAGES))
    arguments = [
        word.format(csv=csv, log=log, site=site, root=root) for word in job.command.split()
    ]

    status, _, errors = run_until(phase, cause, arguments)
    assert status == STATUSES[phase][cause], errors
    if phase == "later batch":
        assert re.search("stopped after [0-9]+ (rows|days|windows|counters);", errors)
        assert read_counts() not in (for_each_page(job.before), for_each_page(job.after))
    else:
        assert read_counts() == for_each_page(job.after if phase == "confirm" else job.before)

    advice = re.search("run the same command (?:again|with ([^,]+))", errors.splitlines()[-1])
    assert run(*arguments, *(advice[1] or "").split()).status == 0
    assert read_counts() == for_each_page(job.after)
