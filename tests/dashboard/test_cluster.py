"""The dashboard's view of the cluster, and the load that it causes."""

import re
import signal
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import requests

from tests.helpers import UNREACHABLE, wait_until

pytestmark = pytest.mark.heavy


def test_page_follows_nodes_failing_one_by_one(page, start_process, axe):
    local = start_process("--peer-timeout", 1)
    victim, survivor = (start_process("--peers", local.client.address) for _ in range(2))
    local.client.post("/increments", json={"orders": 2})
    page.open(local.client)
    page.wait_for("#health", "3 nodes up")
    assert page.read_all("#problem") == []

    victim.kill()
    page.wait_for("#problem", f"This node cannot reach {victim.client.address}")
    assert page.read("#health") == "2 of 3 nodes up"
    page.click("#health")
    page.wait_for("#nodes li", "Dead")
    page.check_layouts(axe)

    local.kill()
    page.wait_for("#problem", "This node is not responding")
    assert page.read("#total") == "2"
    assert page.read_all(".actions button") == []
    page.check_layouts(axe)
    page.click("#problem a", survivor.client.address)
    page.wait_for("#problem", "cannot reach")


def test_frozen_peer_does_not_look_like_a_healthy_one(page, start_process):
    local = start_process("--peer-timeout", 30)  # a heartbeat fails long before that
    frozen, healthy = (start_process("--peers", local.client.address) for _ in range(2))
    wait_until(lambda: len(local.client.list_active_peers()) == 2)
    frozen.send_signal(signal.SIGSTOP)
    page.open(local.client)
    page.click("#health")

    def count_until_it_is_noticed():
        local.client.post("/increment")
        return page.read("#health") == "2 of 3 nodes up"

    wait_until(count_until_it_is_noticed)
    rows = dict(row.split(" ", 1) for row in page.read_all("#nodes li"))
    assert rows[healthy.client.address] == "Healthy"
    assert re.fullmatch(r"Not responding for \d+ s, [\d,]+ behind", rows[frozen.client.address])


def test_dead_peer_can_be_forgotten(page, start_process):
    local = start_process("--peer-timeout", 1)
    peer = start_process("--peers", local.client.address)
    wait_until(local.client.list_active_peers)
    peer.kill()
    page.open(local.client)
    page.click("#health")
    page.click("#nodes button", "Forget")
    page.click(".confirm")
    page.wait_for("#health", "1 node up")


def test_banner_names_the_seed_that_the_node_waits_for(page, start_node):
    node = start_node(peers=(UNREACHABLE,))
    node.post("/increment/orders")
    page.open(node)
    page.wait_for("#problem", UNREACHABLE)


def test_old_numbers_are_marked_when_only_the_report_fails(page, node, axe):
    node.post("/increment")
    page.open(node)
    with page.fail_requests("*/count/*"):
        page.wait_for("#stale", "out of date")
        assert page.read("#total") == "1"
        page.check_layouts(axe)
    wait_until(lambda: not page.read_all("#stale"))


COUNT_RUNS = """
const done = arguments[0];
import("dashboard/api.js").then(({createPoller}) => {
  let runs = 0;
  const pace = {minPauseMs: 0, maxPauseMs: 60_000, timeoutMs: 200};
  const poller = createPoller({task: get => get("healthz"), onError: () => runs++, ...pace});
  poller.restart();
  setTimeout(() => done(runs), 1500);
});
"""


def test_requests_that_time_out_slow_down_the_polling(page, node):
    page.open(node)
    with page.hold_requests("*/healthz"):
        assert page.browser.execute_async_script(COUNT_RUNS) <= 2


def test_wrong_clock_leaves_only_plain_counters_readable(page, node, monkeypatch):
    node.post("/increments", json={"visits@1d": 1, "orders": 5})
    page.open(node)
    monkeypatch.setattr("peers._is_clock_outvoted", lambda peers: True)
    page.wait_for(".tile .notes", "clock differs")
    assert page.read_tiles() == ["orders 5", "visits –"]


def test_banner_warns_of_writes_that_were_rejected_at_a_limit(page, start_node, axe):
    node = start_node(max_counters=1)
    node.post("/increment/orders")
    page.open(node)
    assert node.post("/increment/visits").status_code == 507
    page.wait_for("#problem", "is rejecting writes: this node has reached --max-counters")
    page.check_layouts(axe)


def test_banner_reports_a_failing_disk(page, start_node, tmp_path):
    folder = tmp_path / "disk"
    folder.mkdir()
    node = start_node(data=str(folder / "data"))
    node.post("/increment/orders?durable=true")
    page.open(node)
    folder.rename(tmp_path / "elsewhere")
    node.post("/increment/orders")
    page.wait_for("#problem", "cannot write its data file")
    (tmp_path / "elsewhere").rename(folder)
    wait_until(lambda: not page.read_all("#problem"))


def test_hidden_tab_sends_no_requests(page, node):
    def list_request_counts():
        return re.findall(r'.*="/(?:segments|peers)".*', node.get("/metrics").text)

    page.open(node)
    dashboard = page.browser.current_window_handle
    page.browser.switch_to.new_window("tab")
    time.sleep(0.5)  # for requests that were under way
    before = list_request_counts()
    time.sleep(2.5)  # longer than the pause between polls
    assert list_request_counts() == before != []
    node.post("/increment")
    page.browser.close()
    page.browser.switch_to.window(dashboard)
    page.wait_for_total(1)


class Proxy(BaseHTTPRequestHandler):
    """A reverse proxy that mounts the node at `address` under /counters/."""

    protocol_version = "HTTP/1.1"
    address = ""

    def do_GET(self):
        length = int(self.headers.get("Content-Length", 0))
        response = requests.request(
            self.command,
            self.path.replace("/counters", f"http://{self.address}", 1),
            headers={**self.headers, "Connection": "close"},
            data=self.rfile.read(length),
            timeout=60,
        )
        self.send_response(response.status_code)
        for name in ("Content-Type", "Content-Length", "Content-Security-Policy"):
            if name in response.headers:
                self.send_header(name, response.headers[name])
        self.end_headers()
        self.wfile.write(response.content)

    do_POST = do_GET

    def log_message(self, *_):
        pass


def test_dashboard_works_behind_a_proxy(page, node):
    node.post("/increment/shop/orders")
    handler = type("NodeProxy", (Proxy,), {"address": node.address})
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        page.open_url(f"http://127.0.0.1:{proxy.server_port}/counters/#shop/orders")
        page.click(".add")
        page.wait_for_total(2)
        page.browser.get("about:blank")
        proxy.shutdown()
