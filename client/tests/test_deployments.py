"""The client in programs of other people: gunicorn, flask-limiter, and the tests of limits."""

import os
import shutil
import signal
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from counter_client import Counters
from counter_client.testing import run_node

CLIENT = Path(__file__).parents[1]
VIEWS = 10_000
INTERVAL_S = 0.05

pytestmark = pytest.mark.heavy

VIEW_PROGRAM = """
import os
from counter_client import Counters

counters = Counters()
views = counters.buffer()
views.add("preloaded")  # starts the thread before the fork


def application(environment, start_response):
    views.add("views")
    start_response("200 OK", [("Content-Length", "0"), ("Worker", str(os.getpid()))])
    return [b""]
"""


@pytest.fixture
def start_gunicorn(tmp_path):
    """Return a function that starts a program below gunicorn, and returns (process, URL)."""
    processes = []

    def start_gunicorn(program, counter_servers, *options):
        # Each has a folder: another gunicorn may still be reading its program.
        folder = tmp_path / str(len(processes))
        folder.mkdir()
        (folder / "program.py").write_text(program)
        log_file = folder / "log.txt"
        command = [sys.executable, "-m", "gunicorn", "program:application", *options]
        command += ["--chdir", folder, "--bind", "127.0.0.1:0"]
        environment = {
            **os.environ,
            "COUNTER_SERVERS": counter_servers,
            "PYTHONPATH": str(CLIENT),
        }
        with open(log_file, "w") as log:
            process = subprocess.Popen(command, stderr=log, env=environment)
        processes.append(process)
        while "Listening at: " not in log_file.read_text():
            assert process.poll() is None
            time.sleep(0.05)
        return process, log_file.read_text().partition("Listening at: ")[2].split()[0]

    yield start_gunicorn
    for process in processes:
        process.terminate()
        process.wait(30)


def request(url):
    """Return (status, headers) of an answer, or None if the worker was killed before it."""
    try:
        with urllib.request.urlopen(url, timeout=10) as answer:
            return answer.status, answer.headers
    except urllib.error.HTTPError as error:
        return error.code, error.headers
    except OSError:
        return None


def view_pages(url, times, kill_worker=None):
    """Request a page from 8 threads.  Returns how many answers came.

    After each 500 answers, `kill_worker` is sent to the worker that gave the last one.
    """
    answers = []
    failures = []

    def work():
        for _ in range(times // 8):
            answer = request(url)
            if answer is None:
                failures.append(1)
                continue
            _, headers = answer
            answers.append(headers["Worker"])
            if kill_worker and len(answers) % 500 == 0:
                os.kill(int(headers["Worker"]), kill_worker)

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return len(answers), len(failures)


def test_gunicorn_loses_no_view(start_gunicorn, capsys):
    """Its workers end by SIGTERM and by --max-requests."""
    with run_node() as node:
        options = ["--preload", "--workers", "8", "--max-requests", "300"]
        process, url = start_gunicorn(VIEW_PROGRAM, node, *options)
        answered, failed = view_pages(url, VIEWS, signal.SIGTERM)
        process.terminate()
        process.wait(30)
        with Counters(node) as counters:
            counted = counters.count("views")
            preloaded = counters.count("preloaded")
    with capsys.disabled():
        print(f"\nSIGTERM and max-requests: {answered=} {failed=} {counted=}")
    assert preloaded == 1
    assert answered <= counted <= answered + failed  # a worker may end before it answers


def test_a_killed_worker_loses_one_interval(start_gunicorn, capsys):
    with run_node() as node:
        process, url = start_gunicorn(VIEW_PROGRAM, node, "--preload", "--workers", "8")
        started_at = time.monotonic()
        answered, failed = view_pages(url, VIEWS, signal.SIGKILL)
        views_per_s = answered / (time.monotonic() - started_at)
        process.terminate()
        process.wait(30)
        with Counters(node) as counters:
            counted = counters.count("views")
    kills = answered // 500
    lost = answered - counted
    per_interval = views_per_s / 8 * INTERVAL_S
    with capsys.disabled():
        print(f"\nSIGKILL: {answered=} {failed=} {counted=} {kills=}")
        print(f"{lost / kills:.1f} lost by a kill, {per_interval:.1f} views in an interval")
    # A worker has answered some 500 requests when it is killed.
    assert lost < 100 * kills


LIMITED_PROGRAM = """
import os
import counter_client.limits
from flask import Flask
from flask_limiter import Limiter

application = Flask("limited")
address = os.environ["COUNTER_SERVERS"].replace("http://", "")
limiter = Limiter(lambda: "visitor", app=application, storage_uri=f"counter://{address}")


@application.route("/")
@limiter.limit("300 per hour")
def index():
    return "", 200, {"Worker": str(os.getpid())}
"""


def test_a_limit_holds_across_nodes(start_gunicorn, capsys):
    """Three processes with a node each count the requests of one visitor."""
    statuses = []

    def work(url):
        for _ in range(300):
            status, _ = request(url)
            statuses.append(status)

    with run_node() as first:
        seed = first.removeprefix("http://")
        with run_node("--peers", seed) as second, run_node("--peers", seed) as third:
            urls = []
            for node in (first, second, third):
                _, url = start_gunicorn(LIMITED_PROGRAM, node, "--threads", "4")
                urls.append(url)
            threads = [threading.Thread(target=work, args=[url]) for url in urls * 2]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
    allowed = statuses.count(200)
    with capsys.disabled():
        print(
            f"\nflask-limiter: {allowed} of {len(statuses)} requests allowed, the limit is 300"
        )
    assert statuses.count(429) == len(statuses) - allowed
    assert 300 <= allowed < 400  # without the other nodes, each would allow 300


def test_the_tests_of_limits_pass(tmp_path, capsys):
    """All tests for a fixed window; the others are skipped by themselves."""
    pip = [sys.executable, "-m", "pip", "-q"]
    download = [*pip, "download", "--no-deps", "--no-binary", "limits", "limits"]
    subprocess.run(download, check=True, cwd=tmp_path)
    # The tests import the clients of all storages.
    packages = ["pymemcache", "pymongo", "redis", "valkey", "pytest-lazy-fixtures"]
    libraries = tmp_path / "libraries"
    install = [*pip, "install", "--no-deps", "--target", libraries, *packages]
    subprocess.run(install, check=True)
    [archive] = tmp_path.glob("limits-*.tar.gz")
    shutil.unpack_archive(archive, tmp_path)
    folder = tmp_path / archive.name.removesuffix(".tar.gz")
    shutil.copy(CLIENT / "tests" / "limits_suite.py", folder / "tests" / "test_counter.py")
    (folder / "pytest.ini").write_text("[pytest]\n")
    with run_node() as node:
        uri = node.replace("http://", "counter://")
        done = subprocess.run(
            [
                sys.executable,
                "-m",
                "pytest",
                "-q",
                "-rs",
                "-W",
                "ignore",
                "tests/test_counter.py",
            ],
            cwd=folder,
            env={**os.environ, "COUNTER_URI": uri, "PYTHONPATH": f"{CLIENT}:{libraries}"},
            capture_output=True,
            text=True,
        )
    with capsys.disabled():
        print(f"\n{archive.name}: {done.stdout}")
    assert done.returncode == 0


def find_pythons():
    """Return the programs of all supported versions that are installed here."""
    folders = [Path("/usr/bin"), Path("/usr/local/bin")]
    folders += Path.home().glob(".pyenv/versions/*/bin")
    found = {}
    for version in ("3.10", "3.11", "3.12", "3.13"):
        for folder in folders:
            if (folder / f"python{version}").exists():
                found[version] = folder / f"python{version}"
    return found


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """The client as a wheel, which is built outside of the working tree."""
    folder = tmp_path_factory.mktemp("wheel")
    ignored = shutil.ignore_patterns("tests", "__pycache__", "*.egg-info", "build")
    shutil.copytree(CLIENT, folder / "client", ignore=ignored)
    options = ["-q", "--no-deps", "--no-build-isolation"]
    command = [sys.executable, "-m", "pip", "wheel", *options, folder / "client"]
    subprocess.run(command, check=True, cwd=folder)
    [wheel] = folder.glob("*.whl")
    return wheel


USE = """
import sys
from counter_client import Counters
with Counters(sys.argv[1]) as counters, counters.buffer() as buffer:
    counters.increment("wheels", 2)
    buffer.add("wheels")
    assert buffer.flush()
    assert counters.count("wheels") == 3
    assert counters.reset("wheels") == 0
    assert len(counters.windows("wheels@1h:3")) == 4
"""


@pytest.mark.parametrize("version", find_pythons())
def test_the_wheel_works_in_a_fresh_environment(tmp_path, wheel, version):
    create = [find_pythons()[version], "-m", "venv", "--without-pip", tmp_path]
    subprocess.run(create, check=True)
    programs = tmp_path / "bin"
    pip = [sys.executable, "-m", "pip", "--python", programs / "python"]
    subprocess.run([*pip, "install", "-q", "--no-index", wheel], check=True)
    with run_node() as node:
        subprocess.run([programs / "python", "-W", "error", "-c", USE, node], check=True)
        command = [programs / "counter", "incr", "wheels", "--servers", node]
        assert subprocess.run(command, check=True, capture_output=True).stdout == b"1\n"
