"""Earlier releases write data files, and the commands of docs/old-data-files.md convert them."""

import csv
import io
import shutil
import signal
import subprocess
import time
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import pytest

from tests.container_clusters.shell import read_section
from tests.guides import run_in_one_shell, use_ports
from tests.helpers import run_program, wait_until
from tests.ports import find_free_ports
from tests.upgrades.releases import ROOT, unpack

pytestmark = pytest.mark.heavy

PAGE = ROOT / "docs/old-data-files.md"
DAY_S = 86_400
# The names are those that CSV, the converter or the import could misread.
PLAIN_COUNTS = {
    "orders": 42,
    "refunds": -7,
    "huge": 2**53 - 1,
    " orders": 3,
    'a,b;"c"': 4,
    "=6*7": 5,
    "städte/köln": 6,
}
OPTIONS_OF_VERSION_4 = ("--keep=@1d=800", "--time-zone=Europe/Berlin")  # as on the page


@pytest.fixture(autouse=True)
def repository(monkeypatch):
    """Let the page's git commands find the history, although they run in a temporary folder."""
    found = subprocess.run(
        ["git", "rev-parse", "--absolute-git-dir"], cwd=ROOT, capture_output=True, text=True
    )
    monkeypatch.setenv("GIT_DIR", found.stdout.strip())


@pytest.fixture
def start_old_cluster(start_process, tmp_path):
    """A function that starts two nodes of a release. The second has the data file counts.db."""

    def start(program, *options):
        first = start_process(f"--data={tmp_path}/first.db", *options, program=program)
        seed = f"--peers={first.client.address}"
        second = start_process(f"--data={tmp_path}/counts.db", seed, *options, program=program)
        for node in (first, second):
            wait_until(lambda node=node: node.client.get("/readyz").ok)
        return first, second

    return start


def post(node, action, name, headers=None, **parameters):
    response = node.client.post(f"/{action}/{quote(name)}", params=parameters, headers=headers)
    assert response.ok, response.text
    return response


def stop(*nodes):
    for node in nodes:
        node.send_signal(signal.SIGTERM)
        assert node.wait() == 0


def count_plainly(first, second):
    """Give the plain counters their counts, with a share from each node, a reset and a deletion."""
    for name, count in PLAIN_COUNTS.items():
        post(first, "increment", name, amount=count - 1, acks=2)
        post(second, "increment", name, acks=2)
    post(first, "increment", "stock", amount=9)
    post(first, "reset", "stock")
    post(first, "increment", "stock", amount=2)
    post(first, "increment", "deleted")
    assert first.client.delete("/count/deleted").ok
    return {(name, ""): count for name, count in (PLAIN_COUNTS | {"stock": 2}).items()}


def read_export(text):
    """Return {(name, start): count}, without the apostrophe that defuses a formula."""
    rows = csv.DictReader(io.StringIO(text))
    return {(row["name"].removeprefix("'"), row["start"]): int(row["count"]) for row in rows}


def label(timestamp, width_s):
    """Return the start of the window that contains a Unix time, as an export in UTC spells it."""
    start = datetime.fromtimestamp(timestamp // width_s * width_s, UTC)
    return start.strftime("%Y-%m-%dT%H:%M:%SZ")


def read_commands(heading):
    return "".join(read_section(PAGE, heading)).splitlines()


def follow(commands, folder):
    """Run commands from the page on free ports, and return the output of the last one."""
    ports = find_free_ports(2)
    commands = [use_ports(command, ports) for command in commands]
    return run_in_one_shell(commands, folder, use_ports("127.0.0.1:8080", ports))[-1]


def find_inline_command(start):
    [command] = [text for text in PAGE.read_text().split("`") if text.startswith(start)]
    return command


def write_history_before_version_4(version, start_old_cluster, folder):
    """Leave counts.db behind, and return the old release's command and the expected counts."""
    program = unpack(version, folder)
    now = int(time.time())
    # The first and the last of these windows are older than today's default retention.
    history = [
        ("views", "1d", 800, DAY_S, now - 700 * DAY_S, 11),
        ("views", "1d", 800, DAY_S, now - DAY_S, 12),
        ("views", "1d", 800, DAY_S, now, 13),
        ("calls", "1h", 60, 3600, now - 30 * 3600, 14),
        ("errors", "1m", 1000, 60, now - 500 * 60, 15),
    ]
    if version == "2.0":  # It cannot write to a past window over HTTP.
        values = "".join(
            f"{name}@{width}:{keep}/{at // width_s},{count}\n"
            for name, width, keep, width_s, at, count in history
        )
        run_program(*program, "import", "--values", f"--data={folder}/first.db", input=values)

    first, second = start_old_cluster(program)
    expected = count_plainly(first, second)
    for name, width, keep, width_s, at, count in history:
        if version != "2.0":
            post(first, "increment", f"{name}@{width}:{keep}", amount=count, at=at)
        expected[f"{name}@{width}", label(at, width_s)] = count
    if version != "2.0":
        post(first, "increment", "sales@1mo", amount=16, at=now)
        expected["sales@1mo", time.strftime("%Y-%m-01T00:00:00Z", time.gmtime(now))] = 16
        post(first, "increment", '.imported/a,b;"c"')  # as the import of 3.0 did
    stop(first, second)
    return program, expected


@pytest.mark.parametrize("version", ["2.0", "2.1", "3.0", "3.1"])
def test_a_data_file_before_version_4_keeps_every_count(version, start_old_cluster, tmp_path):
    _, expected = write_history_before_version_4(version, start_old_cluster, tmp_path)
    commands = read_commands("Format 4, written by 2.0") if version == "2.0" else []
    commands += [*read_commands("Format 5, written by 2.1, 3.0 or 3.1"), "counter export"]
    assert read_export(follow(commands, tmp_path)) == expected


@pytest.mark.parametrize(("version", "subcommand"), [("2.0", "export"), ("3.0", "backup")])
def test_a_backup_before_version_4_keeps_every_count(
    version, subcommand, start_old_cluster, tmp_path
):
    program, expected = write_history_before_version_4(version, start_old_cluster, tmp_path)
    rescue = tmp_path / "rescue"
    rescue.mkdir()
    backup = run_program(*program, subcommand, f"--data={tmp_path}/counts.db")
    (rescue / "backup.jsonl").write_text(backup)

    unpack_3_1, *export_and_import = read_commands("Format 5, written by 2.1, 3.0 or 3.1")
    if version == "2.0":
        unpack_2_1, *_ = read_commands("Format 4, written by 2.0")
        restore = [unpack_2_1, find_inline_command("python 2.1/counter_server.py import")]
    else:
        restore = [find_inline_command("python 3.1/counter_server.py restore")]
    commands = [unpack_3_1, *restore, *export_and_import, "counter export"]
    assert read_export(follow(commands, rescue)) == expected


@pytest.mark.parametrize("version", ["4.0", "4.1"])
@pytest.mark.parametrize("source", ["crashed node", "backup"])
def test_a_file_of_format_7_keeps_every_count_member_and_key(
    version, source, start_old_cluster, start_successor, tmp_path
):
    program = unpack(version, tmp_path)
    first, second = start_old_cluster(program, *OPTIONS_OF_VERSION_4)
    plain_counts = count_plainly(first, second)
    now = datetime.now(UTC)
    for days_ago in (0, 1, 700):
        at = int((now - timedelta(days=days_ago)).timestamp())
        post(first, "increment", "views@1d", amount=days_ago + 1, at=at)
    for number in range(20):
        post(first, "increment", "users@1d:unique", member=f"user-{number}", at=at)
    key = {"Idempotency-Key": "order-1"}
    post(first, "increment", "keyed", headers=key, acks=2)
    post(second, "increment", "saved", durable="true")
    before = read_export(second.client.get("/counts?format=csv&fresh=true").text)
    assert plain_counts.items() < before.items()
    assert len(before) == len(plain_counts) + 6

    rescue = tmp_path / "rescue"
    rescue.mkdir()
    if source == "backup":
        run_program(*program, f"--data={tmp_path}/counts.db", f"--backup={rescue}/counts.db")
    first.kill()
    second.kill()
    if source == "crashed node":
        for path in tmp_path.glob("counts.db*"):
            shutil.copy(path, rescue)
    follow(read_commands("Format 7, written by 4.0 or 4.1"), rescue)

    data = f"--data={rescue}/counts.db"
    node = start_successor(second, data, "--join-timeout=0", *OPTIONS_OF_VERSION_4)
    wait_until(lambda: node.client.get("/readyz").ok)
    assert post(node, "increment", "keyed", headers=key).headers["Idempotent-Replayed"] == "true"
    post(node, "increment", "users@1d:unique", member="user-7", at=at)
    assert read_export(node.client.get("/counts?format=csv").text) == before
