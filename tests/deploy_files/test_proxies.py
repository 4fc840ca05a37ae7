"""deploy/nginx.conf and deploy/Caddyfile, run by the real programs, and Apache as it comes."""

import contextlib
import http.client
import os
import re
import signal
import socket
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlencode

import pytest
from counter_client import Counters, Refused

from counter.crdt.table import WriteId
from tests.docs.pages import find_blocks, read
from tests.helpers import (
    DEADLINE_S,
    PROGRAM,
    Client,
    get_problem,
    occupy_slots,
    require_program,
    wait_until,
    write_private,
)
from tests.page_views.website import serve_site
from tests.ports import find_free_port

pytestmark = pytest.mark.heavy

DEPLOY = PROGRAM.parent / "deploy"
TOKENS = "write owner\ncount - views/@1d\nread - views/"
OWNER = {"Authorization": "Bearer owner"}
NAMES = [f"views/{number}@1d" for number in range(20)]
LARGE_BATCH = {f"counter-{number}": 1 for number in range(100)}

APACHE_MODULES = ["mpm_event", "authz_core", "proxy", "proxy_http"]
APACHE_CONFIG = """
Listen 127.0.0.1:8000
ProxyPass / http://127.0.0.1:8080/
"""
# Each of these has a slash, and something else that a proxy might decode or take for syntax.
AWKWARD_NAMES = [
    "views/@1d",
    "views/blog/über uns@1d",
    "a/100%",
    "a/b%2Fc",
    "a/b%252Fc",
    "a/%2E%2E/b",
    "a/ann%40example.org",
    "a/b?c=1&d=2",
    "a/b#c",
    "a/b+c",
    "a/b;c=1/d",
    "a/..;/b",
    "a/b\\..\\c",
    "a/.../b.",
    "a/ /b ",
    "a/{env.HOME}$uri",
]
NAMES_WITH_EMPTY_SEGMENTS = ["a//b", "/a/b", "a/b/", "/"]
NAMES_WITH_DOT_SEGMENTS = ["a/../b", "a/./b", "./a", "a/b/..", "../increment/b"]


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def prepare_nginx(config, folder):
    """Write a configuration that stays inside `folder`, and return the command to run it."""
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{kind}_temp_path {kind};" for kind in kinds)
    (folder / "config").write_text(config.replace("http {", f"http {{ {paths}"))
    return ["nginx", "-p", folder, "-c", "config", "-e", "stderr", "-g", "daemon off; pid pid;"]


def prepare_caddy(config, folder):
    (folder / "config").write_text("{\nadmin off\n}\n" + config)
    return ["caddy", "run", "--adapter", "caddyfile", "--config", folder / "config"]


def prepare_apache(config, folder):
    paths = ["DefaultRuntimeDir .", "PidFile pid", "ErrorLog errors"]
    modules = [f"LoadModule {m}_module /usr/lib/apache2/modules/mod_{m}.so" for m in APACHE_MODULES]
    lines = [*modules, *paths, "ServerName localhost", "User nobody", config]
    (folder / "config").write_text("\n".join(lines))
    # Apache stops by signalling its whole process group, so it needs a group of its own.
    return ["apache2", "-d", folder, "-f", "config", "-D", "NO_DETACH"]


PREPARE = {"nginx.conf": prepare_nginx, "Caddyfile": prepare_caddy, "Apache": prepare_apache}


@pytest.fixture(params=["nginx.conf", "Caddyfile"])
def recipe(request):
    return request.param


def read_recipe(recipe):
    return APACHE_CONFIG if recipe == "Apache" else (DEPLOY / recipe).read_text()


@pytest.fixture
def start_proxy(recipe, tmp_path):
    """A factory that takes node addresses, starts the proxy and returns a client."""
    with contextlib.ExitStack() as stack:

        def start(addresses, config=None):
            port = find_free_port()
            config = (config or read_recipe(recipe)).replace("8000", str(port))
            for placeholder, address in enumerate(addresses, start=8080):
                config = config.replace(f"127.0.0.1:{placeholder}", address)
            name, *arguments = PREPARE[recipe](config, tmp_path)
            command = [require_program(name, f"/usr/sbin/{name}"), *arguments]  # Not on every PATH.
            environment = os.environ | {"HOME": str(tmp_path)}  # where Caddy saves its state
            process = stack.enter_context(subprocess.Popen(command, env=environment))
            stack.callback(process.terminate)
            wait_until(lambda: is_listening(port))
            return stack.enter_context(Client(f"127.0.0.1:{port}"))

        yield start


class Cluster:
    """Three node processes that have tokens and keep their ports when they restart."""

    def __init__(self, start_process, folder):
        self.addresses = [f"127.0.0.1:{find_free_port()}" for _ in range(3)]
        self._start_process = start_process
        self._options = [
            f"--peers={','.join(self.addresses)}",
            f"--token-file={write_private(folder / 'tokens', TOKENS)}",
            f"--secret-file={write_private(folder / 'secret', 's' * 32)}",
        ]
        self._processes = {address: self._start(address) for address in self.addresses}
        self._wait_until_ready()

    def restart(self, address):
        self._processes[address].send_signal(signal.SIGTERM)
        assert self._processes[address].wait() == 0
        self._processes[address] = self._start(address)
        self._wait_until_ready()

    @contextlib.contextmanager
    def freeze(self, address):
        self._processes[address].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._processes[address].send_signal(signal.SIGCONT)

    def _start(self, address):
        return self._start_process(f"--port={address.partition(':')[2]}", *self._options)

    def _wait_until_ready(self):
        clients = [process.client for process in self._processes.values()]
        wait_until(lambda: all(client.get("/readyz").ok for client in clients))


@pytest.fixture
def cluster(start_process, tmp_path):
    return Cluster(start_process, tmp_path)


@pytest.fixture
def proxy(start_proxy, cluster):
    return start_proxy(cluster.addresses)


def count_views(proxy):
    paths = [f"/count/{name}?last=2&fresh=active" for name in NAMES]
    return sum(proxy.get(path, headers=OWNER).json()["total"] for path in paths)


def test_rolling_restart_loses_no_request(proxy, cluster, recipe):
    done = threading.Event()

    def send_until_done(options):
        statuses = Counter()
        with Client(proxy.address) as client:
            while not done.is_set():
                statuses.update(
                    client.post(f"/increment/{n}", **options).status_code for n in NAMES
                )
        return statuses

    senders = [{}, {"headers": OWNER}]
    if recipe == "nginx.conf":
        senders.append({"headers": OWNER, "json": {"amount": 1}})
    with ThreadPoolExecutor() as pool:
        results = pool.map(send_until_done, senders)
        try:
            for address in cluster.addresses:
                cluster.restart(address)
        finally:
            done.set()
    statuses = sum(results, Counter())
    assert statuses == {200: count_views(proxy)}


def test_views_count_once_although_the_first_node_freezes(proxy, cluster):
    def view(name):
        with Client(proxy.address) as client:
            return client.post(f"/increment/{name}").status_code

    with cluster.freeze(cluster.addresses[0]), ThreadPoolExecutor(len(NAMES)) as pool:
        assert set(pool.map(view, NAMES)) == {200}
    with Client(cluster.addresses[0]) as thawed:
        wait_until(lambda: count_views(thawed) == len(NAMES))
        wait_until(lambda: find_writer(proxy) == find_writer(thawed))
    assert count_views(proxy) == len(NAMES)


@pytest.mark.parametrize(
    "write",
    [
        lambda counters: counters.increment("a", 5, acks=2),
        lambda counters: counters.increment_many({"a": 5} | LARGE_BATCH),
        lambda counters: counters.reset("a", 5, acks=2),
    ],
    ids=["acks", "large batch", "reset"],
)
def test_the_python_client_gets_past_a_frozen_first_node(proxy, cluster, write):
    """The proxy has to give up on the node before the client gives up on the proxy."""
    with Counters(proxy.address, token="owner", deadline=DEADLINE_S) as counters:
        with cluster.freeze(cluster.addresses[0]):
            write(counters)
        wait_until(lambda: proxy.get("/count/a?fresh=true", headers=OWNER).json().get("count") == 5)


def find_writer(client, path="/increment/probe", **options):
    """Send a write, and return the id of the writer that has counted it."""
    response = client.post(path, headers=OWNER, **options)
    return WriteId.parse(response.json()["id"]).writer


def test_all_writes_reach_the_first_node(proxy, cluster):
    writers = {find_writer(proxy, f"/increment/{name}?max=9") for name in NAMES}
    writers.add(find_writer(proxy, "/increments", json={"a": 1}))
    writers.add(find_writer(proxy, "/increment?acks=2"))
    with Client(cluster.addresses[0]) as first:
        assert writers == {find_writer(first)}


@pytest.mark.parametrize(
    "target",
    [
        "/increment?max=9&acks=3&timeout=2",
        "/increment?%61cks=3&%74imeout=2",
        "/increment?acks=3&timeout=1.9",
        "/increment/name&timeout=1&?acks=3&timeout=2",  # timeout=1 is part of the name.
    ],
)
def test_waiting_write_is_not_cut_short(proxy, cluster, target):
    with cluster.freeze(cluster.addresses[2]):
        response = proxy.post(target, headers=OWNER)
    assert response.status_code == 202
    assert "Idempotent-Replayed" not in response.headers


@pytest.mark.parametrize(
    "path, name",
    [
        ("/increment/a//b/", "a//b/"),
        ("/increment/über uns", "über uns"),
        ("/increment/100%25", "100%"),
        ("/increment/{env.HOME}", "{env.HOME}"),  # a placeholder in Caddy's syntax
    ],
)
def test_names_arrive_unchanged(proxy, path, name):
    assert proxy.post(path, headers=OWNER).json()["name"] == name


def list_counters(node):
    return node.get("/counts").json()["counts"]


@pytest.mark.parametrize("recipe", PREPARE)
def test_the_python_client_reaches_counters_with_slashes(start_proxy, node):
    proxy = start_proxy([node.address] * 3)
    with Counters(proxy.address) as counters:
        for name in AWKWARD_NAMES:
            counters.reset(name, 5)
            counters.increment(name)
            assert counters.count(name) == 6
        assert list_counters(node) == dict.fromkeys(AWKWARD_NAMES, 6)

        for name in AWKWARD_NAMES:
            counters.delete(name)
        assert list_counters(node) == {}


@pytest.mark.parametrize("recipe", PREPARE)
def test_a_name_that_a_proxy_would_normalize_never_counts_as_another(start_proxy, node, recipe):
    proxy = start_proxy([node.address] * 3)
    with Counters(proxy.address) as counters:
        for name in NAMES_WITH_EMPTY_SEGMENTS + NAMES_WITH_DOT_SEGMENTS:
            with contextlib.suppress(Refused):
                counters.increment(name)
    # No valid name has a dot segment, and Apache refuses the encoded slashes of the other names.
    counted = [] if recipe == "Apache" else NAMES_WITH_EMPTY_SEGMENTS
    assert list_counters(node) == dict.fromkeys(counted, 1)


@pytest.mark.parametrize("recipe", PREPARE)
def test_page_views_count_under_the_names_of_their_pages(start_proxy, start_node, browser, recipe):
    with serve_site() as site:
        node = start_node(cors_origin=(site.url,))
        site.node = start_proxy([node.address] * 3)

        def visit(path):
            site.add_page(path, "", "data-visitors data-query=p")
            browser.get(site.url + path)

        # These come first, so that they have arrived by the time that the others have.
        for path in "/a//b", "/?utm_campaign=../views/b", "/?utm_campaign=a/./b":
            visit(path)
        for path in "/blog/caf%C3%A9/", "/a/100%25", "/a/b%252Fc", "/a/b?p=1", "/a/%23b;c%5Cd":
            visit(path)

        pages = ["blog/café", "a/100%25", "a/b%252Fc", "a/b?p=1", "a/#b;c\\d"]
        expected = {"views/@1d": 2} | {f"views/{page}@1d": 1 for page in pages}
        if recipe != "Apache":
            expected["views/a//b@1d"] = 1
        wait_until(lambda: node.get("/counts?window=1d&last=2").json()["counts"] == expected)
        wait_until(lambda: node.get("/count/visitors/all@1d:unique?last=2").json()["total"] == 1)


@pytest.mark.parametrize("recipe", PREPARE)
def test_the_dashboard_edits_counters_with_slashes(start_proxy, node, browser):
    from tests.dashboard.page import Page  # needs Selenium, which is optional

    proxy = start_proxy([node.address] * 3)
    page = Page(browser)
    for name in "a/b%2Fc", "a/ü?#;\\..\\b":
        node.post("/increments", json={name: 5})
        page.open(proxy, urlencode({"counter": name}))
        page.click(".add")
        page.wait_for_total(6)
        assert list_counters(node) == {name: 6}

        page.click(".delete")
        page.click(".confirm")
        wait_until(lambda: list_counters(node) == {})


def test_batches_are_counted(proxy):
    assert proxy.post("/increments", json={NAMES[0]: 2, NAMES[1]: 3}, headers=OWNER).ok
    assert count_views(proxy) == 5


def test_oversized_body_is_rejected(start_proxy, node):
    proxy = start_proxy([node.address] * 3)
    assert proxy.post("/increments", data=" " * 200_000).status_code == 413


def test_an_overloaded_node_is_neither_bypassed_nor_skipped(start_proxy, start_node):
    first, second = start_node(), start_node()
    wait_until(lambda: first.get("/readyz").ok and second.get("/readyz").ok)
    proxy = start_proxy([first.address, second.address, second.address])
    with occupy_slots(first):
        response = proxy.post("/increments?acks=1&timeout=1", json=LARGE_BATCH)
        assert get_problem(response) == (503, "overloaded")
        assert response.headers["Content-Type"] == "application/problem+json"
        assert response.headers["Retry-After"] == "1"
        assert proxy.post("/increment").ok
    assert (first.count(), second.count("counter-0")) == (1, 0)


def test_streams_are_not_buffered(proxy):
    with proxy.get("/watch/views/home", stream=True) as stream:
        assert next(stream.iter_lines(chunk_size=1)).startswith(b"data: ")


DISGUISES = [
    "/{}",
    "//{}",
    "/./{}",
    "/count/../{}",
    "/count/%2e%2e/{}",
    "/{}/../../count",
    "/%2f{}",
    "/{}?",
    "/{}#",
    "/{};",
    "http://localhost/{}",
]


def test_peer_endpoints_and_metrics_are_denied(start_proxy, node):
    """This node has neither tokens nor a secret, so only the proxy protects it."""
    proxy = start_proxy([node.address] * 3)
    paths = ["internal/sync", "%69nternal/sync", "internal%2fsync", "metrics", "%6detrics"]
    for path in [*paths, "METRICS"]:
        for disguise in [*DISGUISES, "x:http://localhost/{}"]:
            # requests would normalize these targets before sending them.
            connection = http.client.HTTPConnection(proxy.address, timeout=DEADLINE_S)
            with contextlib.closing(connection):
                connection.request("POST" if "sync" in path else "GET", disguise.format(path))
                assert connection.getresponse().status in (400, 403, 404, 405)
    served = r'requests_total\{route="/(internal|metrics).*\} [1-9]'
    assert not re.search(served, node.get("/metrics").text)


# Failures that real nodes produce only by chance.


class FaultyHandler(BaseHTTPRequestHandler):
    """Fails the first write that any of the upstreams receives, and records every write."""

    def do_GET(self):
        self.respond(200)

    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.writes.append(self.headers)
        status = self.server.first_status if len(self.server.writes) == 1 else 200
        if status is not None:
            self.respond(status)

    do_DELETE = do_POST

    def respond(self, status):
        self.send_response(status)
        self.send_header("Node-Number", str(self.server.number))
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture
def start_faulty_proxy(start_proxy):
    """A factory that returns a proxy and the headers of the writes that it has forwarded.

    It takes the status of the first response, or None to close the connection without one.
    """
    with contextlib.ExitStack() as stack:

        def start(first_status):
            writes, addresses = [], []
            for number in range(3):
                server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), FaultyHandler))
                server.writes, server.first_status = writes, first_status
                server.number = number
                threading.Thread(target=server.serve_forever, args=[0.01]).start()
                stack.callback(server.shutdown)
                addresses.append(f"127.0.0.1:{server.server_port}")
            return start_proxy(addresses), writes

        yield start


def list_keys(writes):
    return [(headers["Idempotency-Key"], headers["Idempotency-TTL"]) for headers in writes]


@pytest.mark.parametrize("first_status", [503, None])
def test_write_is_retried_with_one_generated_key(start_faulty_proxy, first_status):
    proxy, writes = start_faulty_proxy(first_status)
    started_at = time.time()
    assert proxy.post("/increment").ok
    key = writes[0]["Idempotency-Key"]
    assert key
    assert list_keys(writes) == [(key, "60")] * 2
    [first_attempt] = {headers["Idempotency-Time"] for headers in writes}
    assert started_at - 1 <= float(first_attempt) <= time.time()


@pytest.mark.parametrize("ttl", ["86400", None])
def test_clients_own_key_keeps_its_ttl(start_faulty_proxy, ttl):
    proxy, writes = start_faulty_proxy(None)
    assert proxy.post("/increment", headers={"Idempotency-Key": "k", "Idempotency-TTL": ttl}).ok
    assert list_keys(writes) == [("k", ttl)] * 2
    assert "Idempotency-Time" not in writes[0]


@pytest.mark.parametrize("recipe", ["nginx.conf"])
def test_a_write_that_nginx_may_abandon_always_has_a_time(start_faulty_proxy):
    """Without Idempotency-Time, a node that wakes up would apply the abandoned reset."""
    proxy, writes = start_faulty_proxy(200)
    started_at = time.time()
    for headers in {"Idempotency-Key": "a"}, {"Idempotency-Key": "b", "Idempotency-Time": "17"}:
        assert proxy.post("/reset?acks=2&timeout=1", headers=headers).ok
    assert started_at - 1 <= float(writes[0]["Idempotency-Time"]) <= time.time()
    assert writes[1]["Idempotency-Time"] == "17"


@pytest.mark.parametrize("recipe", ["nginx.conf"])
def test_inside_the_nginx_of_a_site_only_the_site_is_logged(start_proxy, node, tmp_path):
    _, _, http_block = (DEPLOY / "nginx.conf").read_text().partition("\nhttp {")
    site = f"127.0.0.1:{find_free_port()}"
    log = tmp_path / "site.log"
    site_config = f"access_log {log}; server {{ listen {site}; return 200; }}"
    proxy = start_proxy([node.address], f"events {{}} http {{ {site_config} {http_block}")
    assert proxy.post("/increment").ok
    with Client(site) as visitor:
        assert visitor.get("/page").ok
    wait_until(lambda: "/page" in log.read_text())
    assert "/increment" not in log.read_text()


@pytest.mark.parametrize("path", ["/increment", "/increment?acks=2", "/increment?acks=2&timeout=1"])
def test_503_moves_only_its_own_request_to_the_second_node(start_faulty_proxy, path):
    proxy, _ = start_faulty_proxy(503)
    assert proxy.post(path).headers["Node-Number"] == "1"
    assert proxy.post(path).headers["Node-Number"] == "0"


def test_a_strict_write_that_has_timed_out_is_not_repeated(start_faulty_proxy):
    """A second wait of a second would outlast the Python client's patience."""
    proxy, writes = start_faulty_proxy(504)
    assert proxy.post("/increment?strict=true&timeout=1").status_code == 504
    assert len(writes) == 1


@pytest.mark.parametrize("headers", [{}, OWNER])
def test_body_survives_refused_connections(start_proxy, node, headers):
    proxy = start_proxy(["127.0.0.1:1", "127.0.0.1:2", node.address])
    for number in range(10):
        response = proxy.post(f"/increment/{number}", json={"amount": 5}, headers=headers)
        assert response.json()["count"] == 5


def test_proxy_listens_only_on_loopback(start_proxy, node):
    proxy = start_proxy([node.address] * 3)
    _, _, port = proxy.address.rpartition(":")
    with socket.socket() as client:
        client.settimeout(1)
        assert client.connect_ex(("127.0.0.2", int(port))) != 0


@pytest.mark.parametrize("recipe", ["Caddyfile"])
def test_the_page_view_guide_has_a_working_proxy_for_one_node(start_proxy, node):
    [config] = find_blocks(read("docs/guides/page-views.md"), "caddyfile")
    proxy = start_proxy([node.address], config.replace("counter.example", ":8000"))
    assert proxy.get("/count_views.js").ok
    assert proxy.post("/increment/views/about@1d").ok
    assert proxy.get("/metrics").status_code == 403
