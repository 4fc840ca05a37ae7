"""What `backup` and `export` print. test_copying.py covers the copying itself."""

import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from unittest.mock import Mock
from zoneinfo import ZoneInfoNotFoundError

import pytest

from counter.backup import steps
from counter.commands import EXIT_MAY_LACK_WRITES
from counter.disk import verifying
from tests.disk.files import load, open_file, save, save_and_confirm
from tests.helpers import DEADLINE_S, HOUR, PROGRAM, add, count, new_store, wait_until

COMMAND = [sys.executable, PROGRAM]


def run_in_process_of_its_own(line, **options):
    options = {"stderr": subprocess.PIPE, "timeout": DEADLINE_S} | options
    return subprocess.run([*COMMAND, *line.split()], **options)


@pytest.mark.quick
def test_backup_of_a_running_node_says_when_the_counts_were_saved(run, running):
    result = run("backup new.db --data a.db")
    assert result.status == 0
    assert result.stderr.startswith("backed up the counts that were saved at 20")
    assert count(load("new.db"), "orders") == 43


def test_backup_of_a_stopped_node_is_usable_but_may_lack_writes(run, stopped):
    result = run("backup new.db --data a.db")
    assert result.status == EXIT_MAY_LACK_WRITES
    assert result.stderr.endswith(
        "the backup is usable, but may lack writes: no running node is using the data file\n"
    )
    assert count(load("new.db"), "orders") == 43


def test_backup_of_a_node_that_has_stopped_saving_may_lack_writes(run, running, monkeypatch):
    ten_minutes_later = time.time() + 600
    monkeypatch.setattr(time, "time", lambda: ten_minutes_later)
    assert "saving has stopped" in run("backup new.db --data a.db").stderr


def test_backup_to_an_existing_file_says_that_none_was_made(run, stopped):
    result = run("backup backup.db --data a.db")
    assert result.status == 1
    assert "no backup was made: backup.db exists" in result.stderr


def test_empty_file_name_is_refused(stopped):
    command = [*COMMAND, "backup", "", "--data", "a.db"]
    result = subprocess.run(command, capture_output=True, timeout=DEADLINE_S)
    assert result.returncode == 2
    assert b"FILE: must not be empty" in result.stderr


def test_error_mentions_a_lock_file_that_cannot_be_opened(run, stopped):
    os.remove("a.db-lock")
    os.mkdir("a.db-lock")  # Unlike a lack of permission, this stops root too.
    assert "cannot use a.db or its lock file" in run("backup new.db --data a.db").stderr


def test_backup_is_not_an_option(run, stopped, capfd):
    """A job that passes it must fail, and not start a node on the data file."""
    with pytest.raises(SystemExit, match="2"):
        run("--data a.db --backup new.db")
    assert "unrecognized arguments: --backup new.db; see --help" in capfd.readouterr().err


def test_slow_step_says_what_it_is_doing(run, running, monkeypatch):
    messages = []
    monkeypatch.setattr("counter.process.progress.INTERVAL_S", 0.01)
    monkeypatch.setattr("counter.process.progress.LOG_INTERVAL_S", 0.01)
    monkeypatch.setattr(steps, "say", messages.append)
    real_verify = verifying.verify_checksum

    def verify_slowly(crc, key, text):
        if key != "meta":
            wait_until(lambda: "verifying the counts: 0%" in messages)
        real_verify(crc, key, text)

    monkeypatch.setattr(verifying, "verify_checksum", verify_slowly)
    run("backup new.db --data a.db")
    assert "verifying the counts: 0%" in messages


def test_messages_stay_out_of_an_export_if_standard_error_is_closed(capsys, monkeypatch):
    monkeypatch.setattr(sys, "stderr", None)
    steps.say("printing the counts: 12%")
    assert capsys.readouterr().out == ""


def test_backup_works_at_the_limit_on_threads(run, running, monkeypatch):
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError))
    assert run("backup new.db --data a.db").status == 0


# Standard output


def test_backup_to_standard_output_needs_only_the_variables_and_the_data_folder(running):
    variables = os.environ | {"COUNTER_DATA": "a.db"}
    with open("new.db", "wb") as file:
        assert run_in_process_of_its_own("backup -", stdout=file, env=variables).returncode == 0
    assert count(load("new.db"), "orders") == 43
    assert list(Path().glob("counter-scratch-*")) == []


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="requires /dev/full")
@pytest.mark.parametrize("line", ["backup - --data a.db", "export a.db"])
def test_output_to_a_full_disk_fails_with_one_line(stopped, line):
    with open("/dev/full", "wb") as full:
        result = run_in_process_of_its_own(line, stdout=full)
    assert result.returncode == 1
    assert len(result.stderr.splitlines()) == 1


def test_redirected_backup_fails_unless_the_disk_confirms_it(run, running, monkeypatch):
    sizes = []

    def fsync(descriptor):
        sizes.append(os.fstat(descriptor).st_size)
        raise OSError("Disk quota exceeded")

    with open("new.db", "w") as file, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", file)
        patch.setattr(os, "fsync", fsync)
        result = run("backup - --data a.db")
    assert result.status == 1
    assert "no backup was made: Disk quota exceeded" in result.stderr
    assert sizes == [os.path.getsize("new.db")]


def test_redirected_backup_is_private(running):
    with open("new.db", "wb") as file:
        os.chmod("new.db", 0o644)
        assert run_in_process_of_its_own("backup - --data a.db", stdout=file).returncode == 0
    assert os.stat("new.db").st_mode & 0o777 == 0o600


def test_redirected_backup_succeeds_if_its_mode_cannot_be_changed(run, running, monkeypatch):
    with open("new.db", "w") as file, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", file)
        patch.setattr(os, "fchmod", Mock(side_effect=PermissionError))
        assert run("backup - --data a.db").status == 0
    assert count(load("new.db"), "orders") == 43


def test_backup_leaves_the_mode_of_a_named_pipe_alone(run, running, monkeypatch):
    os.mkfifo("pipe")
    os.chmod("pipe", 0o644)
    with open("pipe", "r+b", buffering=0) as pipe, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", pipe)
        assert run("backup - --data a.db").status == 0  # The backup fits in the pipe's buffer.
    assert os.stat("pipe").st_mode & 0o777 == 0o644


def test_backup_can_go_to_a_pipe(running):
    result = run_in_process_of_its_own("backup - --data a.db", stdout=subprocess.PIPE)
    assert result.returncode == 0


def test_backup_is_not_written_to_a_terminal(stopped):
    controller, terminal = os.openpty()
    with open(controller, "rb"), open(terminal, "wb") as stdout:
        result = run_in_process_of_its_own("backup - --data a.db", stdout=stdout)
    assert b"a terminal would garble the backup" in result.stderr


def test_backup_is_not_mixed_with_messages(stopped):
    both = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    assert b"leave out 2>&1" in run_in_process_of_its_own("backup - --data a.db", **both).stdout


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_signal_leaves_no_scratch_file(stopped, number):
    if number == signal.SIGHUP and signal.getsignal(number) == signal.SIG_IGN:
        pytest.skip("the tests are running under nohup")
    command = [*COMMAND, "restore", "-", "--data", "a.db"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.stdin.write(Path("backup.db").read_bytes())
        wait_until(lambda: any(path.stat().st_size for path in feed(process)))
        process.send_signal(number)
        _, errors = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 1
    assert errors.endswith(b"interrupted; discard any output, and run the command again\n")
    assert list(Path().glob("counter-scratch-*")) == []


def feed(process):
    """Give a process some more input, and return the scratch files."""
    process.stdin.write(bytes(100_000))
    return Path().glob("counter-scratch-*")


@pytest.mark.parametrize(
    ("kubectl", "status", "files"),
    [
        ("cat backup.db", 0, ["new.db"]),
        ("cat backup.db; return 3", 3, ["new.db"]),
        ("cat backup.db; return 1", 1, []),
        ("head -c 5000 backup.db", 1, []),  # kubectl ignores a full disk.
        ("true", 1, []),
    ],
)
def test_script_for_kubernetes_keeps_only_a_complete_download(stopped, kubectl, status, files):
    script = PROGRAM.parent / "deploy/kubernetes/backup"
    line = f'kubectl() {{ {kubectl}; }}; export -f kubectl; "$0" new.db'
    assert subprocess.run(["bash", "-c", line, script]).returncode == status
    assert [path.name for path in Path().glob("new.db*")] == files


# Export


@pytest.mark.quick
def test_export_equals_that_of_the_node(run, start_node):
    node = start_node(data="a.db")
    batch = {"orders": 42, "views@1d": 7, "users@1d:unique": "alice"}
    assert node.post("/increments?durable=true&timeout=60", json=batch).json()["durable"]
    assert run("export a.db").stdout == node.get("/counts?format=csv").text
    assert run("export a.db views@24h").stdout == node.get("/counts?format=csv&prefix=views").text


def test_export_of_an_old_backup_has_the_windows_that_were_kept_then(run, monkeypatch):
    store = new_store()
    add(store, "errors@1h", 7, now=time.time())
    save("old.db", store)
    a_month_later = time.time() + 30 * 24 * HOUR
    monkeypatch.setattr(time, "time", lambda: a_month_later)
    assert run("export old.db").stdout.endswith(",7\n")


def test_export_of_a_backup_works_without_the_data_folder(run, stopped):
    result = run("export backup.db orders --data lost/a.db")
    assert result == (0, "name,start,count\norders,,42\n", "")


def test_export_refuses_a_file_name_in_place_of_the_prefix(run):
    store = new_store()
    add(store, "prices.csv")
    save("a.db", store)
    status, stdout, stderr = run("export a.db out.csv")
    assert (status, stdout) == (2, "")
    assert "put > before its name" in stderr

    assert run("export a.db prices.csv") == (0, "name,start,count\nprices.csv,,1\n", "")
    assert run("export a.db views/prices.csv") == (0, "name,start,count\n", "")


def test_export_on_a_machine_without_time_zones_gives_advice(run, monkeypatch):
    save("tokyo.db", new_store(), time_zone="Asia/Tokyo")
    monkeypatch.setattr("counter.model.windows.ZoneInfo", Mock(side_effect=ZoneInfoNotFoundError))
    result = run("export tokyo.db")
    assert result.status == 2
    assert "Asia/Tokyo; run: pip install tzdata" in result.stderr


def test_node_can_save_while_an_export_is_loading(run, monkeypatch):
    def save_during_a_read(db, *arguments):
        db.executescript("BEGIN; SELECT * FROM rows")
        assert save_and_confirm(file, add(store, "orders"))
        return read_delta(db, *arguments)

    store, file = open_file("a.db")
    assert save_and_confirm(file, add(store, "orders"))
    read_delta = verifying.read_delta
    monkeypatch.setattr(verifying, "read_delta", save_during_a_read)
    assert run("export a.db") == (0, "name,start,count\norders,,1\n", "")
    file.close()


def test_a_mistyped_variable_stops_no_backup(running, run, monkeypatch):
    monkeypatch.setenv("COUNTER_TIMEZONE", "Europe/Berlin")
    result = run("backup new.db --data a.db")
    assert result.status == 0
    assert "did you mean COUNTER_TIME_ZONE?" in result.stderr


@pytest.mark.parametrize(
    "command", ["backup new.db", "restore --check backup.db", "export backup.db"]
)
@pytest.mark.parametrize(
    "options",
    [
        "--peers box1:8080 --token-file token",
        "--peers https://box1:8080",
        "--tls-ca ca.crt",
        "--heartbeat-interval 6",
        "--confirm-keep @1d=7",
    ],
)
def test_commands_skip_the_checks_that_matter_only_for_serving(run, running, command, options):
    assert run(f"{command} --data a.db {options}").status == 0
