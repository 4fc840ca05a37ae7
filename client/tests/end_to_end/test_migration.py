"""Follows docs/guides/migrating.md from the real 3.1.0, whose code comes from the Git history."""

import contextlib
import csv
import io
import os
import re
import signal
import subprocess
import sys
import time
from datetime import datetime, timedelta, timezone

import pytest

from tests.helpers import PROGRAM, Process, run_program, wait_until
from tests.test_docs import find_commands
from tests.test_guides import find_free_ports

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(900)]

ROOT = PROGRAM.parent
RELEASE_3_1 = "0092293"
DAY_S = 86_400

AWKWARD_NAMES = [
    *['a,"b"', "=6*7", "x;=6*7;", "x;'=6*7", "'quoted'", "ends;", "ends,", "-1", " padded "],
    *["日本/語", "🙂", "50%", "%40", "a:400", "back\\slash", "/", "name", "ü" * 128],
]
# (suffix, seconds between two writes, number of writes). All but the last two outlast the
# retention that 4.0 has by default.
HISTORIES = [
    ("@1s:1000", 1, 100),
    ("@5m:200", 300, 150),
    ("@1h:500", 3600, 300),
    ("@1d:1000", 5 * DAY_S, 190),
    ("@1w:200", 14 * DAY_S, 90),
    ("@1mo", 31 * DAY_S, 55),
    ("@7d", 7 * DAY_S, 20),
    ("@90m", 5400, 20),
]


@pytest.fixture(scope="module")
def old_nodes(tmp_path_factory):
    """Clients for two nodes of 3.1.0, each of which has counted a part of the history."""
    folder = tmp_path_factory.mktemp("3.1.0")
    try:
        run_program("git", "archive", "--output", folder / "source.tar", RELEASE_3_1, cwd=ROOT)
    except AssertionError:
        pytest.skip("requires the Git history; a shallow clone or an archive lacks 3.1.0")
    run_program("tar", "-xf", "source.tar", cwd=folder)
    program = (sys.executable, folder / PROGRAM.name)
    with contextlib.ExitStack() as stack:
        first = Process(program=program)
        stack.callback(first.kill)
        second = Process("--peers", first.client.address, program=program)
        stack.callback(second.kill)
        nodes = [first.client, second.client]
        wait_until(lambda: all(n.list_active_peers() and n.get("/readyz").ok for n in nodes))
        write_history(nodes)
        yield nodes


def write_history(nodes):
    def add(node, amounts, **query):
        node.post("/increments", json=amounts, params=query).raise_for_status()

    now = int(time.time())
    for suffix, step_s, writes in HISTORIES:
        for number in range(writes):
            amounts = {name + suffix: number + 1 for name in AWKWARD_NAMES[number % 2 :: 2]}
            add(nodes[number % 2], amounts, at=now - number * step_s)
    add(nodes[0], dict.fromkeys(AWKWARD_NAMES, -(2**53 - 1)))
    add(nodes[1], {".imports/1/rows": 5, "shop/.imports/1/rows": 5, "limits:a/1/1/day@1d:1": 1})
    # In 3.1, an application east of Greenwich got local days by writing its own date.
    add(nodes[1], {"tokyo@1d": 3}, at=(datetime.now(timezone.utc) + timedelta(hours=14)).date())


def follow_guide(folder, old_address, zone):
    """Run the guide's commands in one shell, and return the new cluster's export."""
    text = (ROOT / "docs/guides/migrating.md").read_text().replace("127.0.0.1:8080", old_address)
    ports = dict(zip(["8081", "8082", "8083"], find_free_ports(3), strict=True))
    text = re.sub(r"\b808[123]\b", lambda match: ports[match[0]], text)
    commands = [command for command, _ in find_commands(text)]
    functions = [
        f'python() {{ {sys.executable} "$@"; }}',
        'counter() { python -m counter_client "$@"; }',
    ]
    commands[-1] += " > check.txt"
    script = "\n".join([*functions, *commands, "counter export --fresh > migrated.csv"])
    for name in (PROGRAM.name, "examples"):
        (folder / name).symlink_to(ROOT / name)
    settings = {"PYTHONPATH": str(ROOT / "client"), "COUNTER_TIME_ZONE": zone}
    with subprocess.Popen(
        ["bash", "-exc", script], cwd=folder, env=os.environ | settings, start_new_session=True
    ) as shell:
        try:
            assert shell.wait() == 0
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
    assert (folder / "check.txt").read_text() == "same\n"
    return (folder / "migrated.csv").read_text()


def parse_rows(export):
    """Return (name without :KEEP, start, count) for each row, sorted."""
    rows = csv.reader(io.StringIO(export))
    return sorted((re.sub(r"(@\w+):\d+$", r"\1", name), *rest) for name, *rest in rows)


def list_old_rows(old_nodes):
    export = old_nodes[0].get("/counts?format=csv&fresh=true").content.decode()
    rows = [row for row in parse_rows(export) if not re.search(r"\.imports/|^limits:", row[0])]
    assert len(rows) > 8000
    return rows


def test_migrated_cluster_exports_the_same_rows(old_nodes, tmp_path):
    migrated = follow_guide(tmp_path, old_nodes[0].address, "UTC")
    assert parse_rows(migrated) == list_old_rows(old_nodes)


def test_days_keep_their_dates_in_a_local_time_zone(old_nodes, tmp_path):
    def list_days(rows):
        whole_days = [row for row in rows if re.search(r"@\d+(d|w|mo)$", row[0])]
        return [(name, start[:10], count) for name, start, count in whole_days]

    migrated = follow_guide(tmp_path, old_nodes[0].address, "Asia/Tokyo")
    assert list_days(parse_rows(migrated)) == list_days(list_old_rows(old_nodes))
