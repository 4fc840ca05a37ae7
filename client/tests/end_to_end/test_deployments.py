"""The client in real servers, installed from a wheel, and under the `limits` test suite."""

import contextlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from scripted_node import response

from tests.helpers import wait_until

CLIENT = Path(__file__).parents[2]
EXAMPLES = CLIENT.parent / "examples"
PIP = [sys.executable, "-m", "pip", "-q"]
GUNICORN = ["gunicorn", "--bind", "127.0.0.1:0"]
VIEWS = 4000
VIEWS_PER_SIGNAL = 500

pytestmark = pytest.mark.heavy

VIEWS_APP = """
import os
from counter_client import Counters

views = Counters().buffer(interval=0.05)
views.add("preloaded")  # starts the thread before the fork

def application(environment, start_response):
    views.add("views")
    start_response("200 OK", [])
    return [b"%d" % os.getpid()]
"""

LIMITED_APP = """
import counter_client.limits
from flask import Flask
from flask_limiter import Limiter

application = Flask("limited")
options = {"timeout": 20, "deadline": 60}
limiter = Limiter(
    lambda: "visitor", app=application, storage_uri="counter://", storage_options=options
)

@application.route("/")
@limiter.limit("100 per year")
def index():
    return ""
"""


@pytest.fixture
def serve(tmp_path):
    """A context manager that runs `python -m ...` as a web server and yields its URL."""
    logs = (tmp_path / f"server{number}.log" for number in itertools.count())

    @contextlib.contextmanager
    def serve(node, *arguments):
        log = next(logs)
        path = f"{CLIENT}:{EXAMPLES}:{tmp_path}"
        environment = os.environ | {"COUNTER_SERVERS": node, "PYTHONPATH": path}
        with log.open("w") as file:
            server = subprocess.Popen(
                [sys.executable, "-m", *arguments], stderr=file, env=environment
            )
        try:
            wait_until(lambda: "http://127" in log.read_text())
            yield re.search(r"http://127[0-9.:]+", log.read_text())[0]
        finally:
            server.terminate()
            server.wait(60)

    return serve


def view_pages(url, signal_number):
    """Request pages while signalling a worker now and then. Return how many were served."""

    def view(number):
        try:
            worker = int(requests.get(url, timeout=30).text)
        except requests.RequestException:
            return False
        if number % VIEWS_PER_SIGNAL == 0:
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker, signal_number)
        return True

    with ThreadPoolExecutor(8) as pool:
        return sum(pool.map(view, range(VIEWS)))


@pytest.mark.parametrize("worker", ["sync", "gevent"])
def test_recycled_gunicorn_workers_lose_no_views(serve, counter_node, connect, tmp_path, worker):
    (tmp_path / "app.py").write_text(VIEWS_APP)
    options = ["--preload", "--workers", "8", "--max-requests", "300", "-k", worker]
    with serve(counter_node, *GUNICORN, *options, "app") as url:
        served = view_pages(url, signal.SIGTERM)
    counts = dict(connect(counter_node).counts())
    assert counts["preloaded"] == 1
    assert served <= counts["views"] <= VIEWS  # a worker may exit before it responds


def test_killed_worker_loses_only_its_latest_views(serve, counter_node, connect, tmp_path):
    (tmp_path / "app.py").write_text(VIEWS_APP)
    with serve(counter_node, *GUNICORN, "--preload", "--workers", "8", "app") as url:
        served = view_pages(url, signal.SIGKILL)
    assert 0.8 * served < connect(counter_node).count("views") <= VIEWS


def test_flask_limiter_is_exact_across_servers(serve, shared_cluster, tmp_path):
    (tmp_path / "app.py").write_text(LIMITED_APP)
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(6) as pool:
        command = [*GUNICORN, "--workers", "2", "app"]
        nodes = ",".join(shared_cluster)
        urls = [stack.enter_context(serve(nodes, *command)) for _ in range(3)]
        statuses = [response.status_code for response in pool.map(requests.get, urls * 100)]
    assert sorted(statuses) == [200] * 100 + [429] * 200


def test_page_views_example(serve, counter_node):
    with serve(counter_node, "flask", "--app", "page_views", "run", "--port", "0") as url:
        for path in ("/", "/", "/blog/@alice/", "/missing"):
            requests.get(url + path)
        assert requests.get(f"{url}/stats").json() == {
            "total": 3,
            "pages": {"/": 2, "/blog/%40alice": 1},
        }


def test_django_example_sends_its_last_views_at_shutdown(serve, counter_node, connect):
    with serve(counter_node, "uvicorn", "django_asgi:application", "--port", "0") as url:
        for _ in range(3):
            assert requests.get(url).text == "Hello!\n"
    assert connect(counter_node).count("views/home@1d", last=2) == 3


@pytest.mark.parametrize(
    "address, is_one_visitor",
    [("2001:db8::{}", True), ("2001:db8:{}::1", False), ("::ffff:192.0.2.{}", False)],
)
def test_rate_limiting_example_limits_ipv6_by_network(serve, counter_node, address, is_one_visitor):
    # uvicorn trusts this header in requests from the same machine.
    headers = [{"X-Forwarded-For": address.format(number)} for number in range(1, 12)]
    with serve(counter_node, "uvicorn", "rate_limiting:app", "--port", "0") as url:
        statuses = {requests.get(url, headers=each).status_code for each in headers}
    assert statuses == ({200, 429} if is_one_visitor else {200})


def test_rate_limiting_example(serve, counter_node):
    with serve(counter_node, "uvicorn", "rate_limiting:app", "--port", "0") as url:
        responses = [requests.get(url) for _ in range(11)]  # enough for two windows
    rejected = next(each for each in responses if not each.ok)
    assert responses.index(rejected) >= 5
    assert rejected.status_code == 429
    assert 1 <= int(rejected.headers["Retry-After"]) <= 60


def test_rate_limiting_example_denies_a_hit_although_the_next_read_fails(serve, scripted_node):
    node = scripted_node(response(200, {"name": "x", "count": 6}), response(403))
    with serve(str(node), "uvicorn", "rate_limiting:app", "--port", "0") as url:
        assert requests.get(url).status_code == 429
        assert requests.get(url).status_code == 200  # Now the hit itself fails.


def test_demo():
    done = subprocess.run([sys.executable, EXAMPLES / "demo.py"], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
    assert re.search(r"A: 51 +B: 51 +C: 51", done.stdout)


def test_upstream_limits_suite(tmp_path):
    download = [*PIP, "download", "--no-deps", "--no-binary", "limits", "limits"]
    subprocess.run(download, check=True, cwd=tmp_path)
    # The suite imports the client of every storage that it supports.
    packages = ["pymemcache", "pymongo", "redis", "valkey"]
    packages += ["flaky", "pytest-asyncio", "pytest-lazy-fixtures", "pytest-mock"]
    libraries = tmp_path / "libraries"
    subprocess.run([*PIP, "install", "--no-deps", "--target", libraries, *packages], check=True)
    [archive] = tmp_path.glob("limits-*.tar.gz")
    subprocess.run(["tar", "xf", archive, "--strip-components=1"], check=True, cwd=tmp_path)
    shutil.copy(CLIENT / "tests/end_to_end/limits_suite.py", tmp_path / "tests/test_counter.py")
    (tmp_path / "pytest.ini").write_text("[pytest]\nasyncio_mode = auto\n")
    settings = {"PYTHONPATH": f"{CLIENT}:{CLIENT.parent}:{libraries}"}
    command = [sys.executable, "-m", "pytest", "-q", "-W", "ignore", "tests/test_counter.py"]
    subprocess.run(command, check=True, cwd=tmp_path, env=os.environ | settings)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """The client's wheel, built outside the working tree."""
    folder = tmp_path_factory.mktemp("wheel")
    ignored = shutil.ignore_patterns("tests", "__pycache__", "*.egg-info", "build")
    shutil.copytree(CLIENT, folder / "client", ignore=ignored)
    subprocess.run([*PIP, "wheel", "--no-deps", folder / "client"], check=True, cwd=folder)
    [wheel] = folder.glob("*.whl")
    return wheel


SMOKE_TEST = """
import sys
from counter_client import Counters

with Counters(sys.argv[1]) as counters, counters.buffer() as buffer:
    counters.increment("wheels", 2)
    buffer.add("wheels")
    assert buffer.flush()
    assert counters.count("wheels") == 3
    assert counters.reset("wheels") == 0
    assert len(counters.windows("wheels@1h", last=4)) == 4
"""


def test_wheel_works_in_a_fresh_environment(tmp_path, wheel, counter_node):
    create = [sys.executable, "-m", "venv", "--without-pip", tmp_path]
    subprocess.run(create, check=True)
    python = tmp_path / "bin/python"
    subprocess.run([*PIP, "--python", python, "install", wheel], check=True)
    subprocess.run([python, "-W", "error", "-c", SMOKE_TEST, counter_node], check=True)
    command = [tmp_path / "bin/counter", "incr", "wheels", "--servers", counter_node]
    assert b"[cli]" in subprocess.run(command, capture_output=True).stderr

    subprocess.run([*PIP, "--python", python, "install", f"{wheel}[cli]"], check=True)
    assert subprocess.check_output(command) == b"1\n"
