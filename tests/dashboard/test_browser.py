"""The dashboard in Chromium, driven by Selenium."""

import contextlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise

import pytest
import requests

from counter.dashboard import HTML
from tests.helpers import wait_until, write_private

errors = pytest.importorskip("selenium.common.exceptions")
webdriver = pytest.importorskip("selenium.webdriver")
Keys = webdriver.Keys

pytestmark = pytest.mark.heavy

CSS = "css selector"
LAYOUTS = [(390, "light"), (390, "dark"), (1280, "light"), (1280, "dark")]
LONG_NAME = "service.europe-west/" + "checkout." * 24
MAX_AMOUNT = 2**53 - 1

# Each script returns a list of layout defects.

FIND_OVERFLOWS = """
const found = [];
const width = document.documentElement.clientWidth;
if (document.documentElement.scrollWidth > width) found.push("the page is too wide");
for (const element of document.querySelectorAll("body *")) {
  if (!element.checkVisibility() || element.closest("#pills, .sr-only")) continue;
  const {left, right} = element.getBoundingClientRect();
  const isInside = left >= -1 && right <= width + 1;
  const isClipped = element.clientWidth > 0 && element.scrollWidth > element.clientWidth + 1;
  const mayBeClipped = element.matches(".start, h1, svg *");
  if (!isInside || (isClipped && !mayBeClipped)) found.push(element.outerHTML);
}
return found;
"""

# A row with one line of text is at most 48 pixels high, plus its border.
FIND_WRAPPED_ROWS = """
const rows = [...document.querySelectorAll("#rows tr")];
return rows.filter(row => row.offsetHeight > 49).map(row => row.innerText);
"""

# Contrast as defined by WCAG 2.2.
FIND_LOW_CONTRAST = """
const parse = color => color.match(/[\\d.]+/g).map(Number);
const linearize = channel =>
  channel <= .04045 ? channel / 12.92 : ((channel + .055) / 1.055) ** 2.4;
const luminance = color => {
  const [red, green, blue] = color.map(channel => linearize(channel / 255));
  return .2126 * red + .7152 * green + .0722 * blue;
};
const findBackground = element => {
  const color = parse(getComputedStyle(element).backgroundColor);
  const [, , , alpha] = color;
  return alpha === 0 ? findBackground(element.parentElement) : color;
};
const found = [];
const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
while (texts.nextNode()) {
  const element = texts.currentNode.parentElement;
  const isShown = element.checkVisibility({opacityProperty: true});
  const isText = texts.currentNode.textContent.trim() && !element.closest("script, .sr-only");
  if (!isShown || !isText) continue;
  const style = getComputedStyle(element);
  const color = parse(element.closest("svg") ? style.fill : style.color);
  const [dark, bright] = [color, findBackground(element)].map(luminance).sort((a, b) => a - b);
  const contrast = (bright + .05) / (dark + .05);
  if (contrast < 4.5) found.push(`${contrast.toFixed(1)}: ${element.outerHTML}`);
}
return found;
"""


class Page:
    """A page object for the dashboard."""

    def __init__(self, browser):
        self.browser = browser

    def open(self, node, name=""):
        self.open_url(f"http://{node.address}/#{name}")
        wait_until(lambda: self.find("main").is_displayed())

    def open_url(self, url):
        self.browser.get("about:blank")  # changing only the fragment would not reload
        self.browser.get(url)

    def find(self, selector):
        return self.browser.find_element(CSS, selector)

    def with_element(self, selector, action):
        """Apply `action` to an element, retrying if the element goes stale."""
        while True:
            with contextlib.suppress(errors.StaleElementReferenceException):
                return action(self.find(selector))

    def read(self, selector):
        return self.with_element(selector, lambda element: element.text)

    def click(self, selector):
        self.with_element(selector, lambda element: element.click())

    def select_counter(self, name):
        buttons = self.browser.find_elements(CSS, ".pick")
        next(button for button in buttons if button.get_attribute("title") == name).click()

    def list_names(self):
        """Return the names in the list, from the top."""
        script = "return [...document.querySelectorAll('#rows tr')].map(row => row.dataset.name)"
        return self.browser.execute_script(script)

    def wait_for(self, selector, text):
        wait_until(lambda: text in self.read(selector))

    def hover(self, element):
        webdriver.ActionChains(self.browser).move_to_element(element).perform()

    def press(self, *keys):
        webdriver.ActionChains(self.browser).send_keys(*keys).perform()

    def set_layout(self, width, scheme):
        size = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 500}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
        # The chart is redrawn on the next frame.
        self.browser.execute_async_script(
            "const done = arguments[0]; requestAnimationFrame(() => setTimeout(done))"
        )

    def check_layouts(self):
        """Check that all text is readable at desktop and phone widths."""
        for width, scheme in LAYOUTS:
            self.set_layout(width, scheme)
            for script in (FIND_OVERFLOWS, FIND_WRAPPED_ROWS, FIND_LOW_CONTRAST):
                assert self.browser.execute_script(script) == [], (width, scheme)

    def list_request_times(self):
        """Return the start time of each recorded request, in milliseconds."""
        script = "return performance.getEntriesByType('resource').map(entry => entry.startTime)"
        return self.browser.execute_script(script)

    def list_errors(self):
        """Return console errors other than failed requests."""
        messages = [entry["message"] for entry in self.browser.get_log("browser")]
        return [message for message in messages if "Failed to load resource" not in message]


@pytest.fixture
def page(browser):
    page = Page(browser)
    page.set_layout(1280, "light")
    yield page
    console_errors = page.list_errors()
    browser.get("about:blank")
    assert console_errors == []


def test_dashboard_is_at_most_60_kb():
    assert len(HTML) <= 60_000


# Display.


def test_empty_node_shows_example_commands(page, node):
    page.open(node)
    page.check_layouts()
    assert page.read("#name") == "Waiting for the first increment"
    assert f"http://{node.address}/increment/orders" in page.read("#commands")
    node.post("/increment/orders")
    page.wait_for("#value", "1")
    assert page.list_names() == ["orders"]


def test_invalid_fragment_falls_back_to_all_counters(page, node):
    node.post("/increment/orders")
    page.open(node, "no/../name")
    page.wait_for("#name", "All counters")


def test_long_names_and_values_are_readable(page, node):
    amounts = {LONG_NAME: MAX_AMOUNT, "minus": -MAX_AMOUNT, "<b>\"ü\" & '日'</b>/x%2F": 7}
    node.post("/increments", json=amounts)
    for _ in range(999):
        node.post(f"/increment/minus?amount={-MAX_AMOUNT}")
    page.open(node)
    page.check_layouts()
    for name in amounts:
        page.select_counter(name)
        page.wait_for("#name", name)
        page.check_layouts()
    page.open(node, "minus")
    page.wait_for("#value", f"{-1000 * MAX_AMOUNT:,}")


def test_5000_counters_can_be_sorted_filtered_and_paged(page, node):
    for start in range(0, 5000, 1000):
        numbers = range(start, start + 1000)
        node.post("/increments", json={f"user/{number:04}": number + 1 for number in numbers})
    page.open(node)
    page.check_layouts()
    assert page.read("#size") == "5,000 counters"
    assert page.read("#position") == "1–50 of 5,000"
    assert page.list_names()[0] == "user/4999"
    page.click("#next")
    assert page.list_names()[0] == "user/4949"
    page.click("#order [value=name]")
    assert page.list_names()[:2] == ["user/0000", "user/0001"]
    page.find("#filter").send_keys("R/123")
    assert page.list_names() == [f"user/{number}" for number in range(1230, 1240)]


def test_windows_are_charted_as_bars(page, node):
    node.post("/increments", json={"visits": 88, "visits@1d:400": 5, "visits@1h": 3})
    page.open(node, "visits")
    page.wait_for("#facts", "today 5")
    assert len(page.list_names()) == 1
    labels = [button.text for button in page.browser.find_elements(CSS, "#ranges *")]
    assert labels == ["15 min", "1 h", "24 hours", "61 hours", "30 days", "401 days"]
    page.click("#ranges :last-child")
    page.wait_for("#value", "5")
    page.wait_for("#readout", "UTC: 5 so far")
    page.find("#plot").send_keys(Keys.ARROW_LEFT)
    page.wait_for("#readout", "UTC: 0")
    page.check_layouts()


def test_banner_follows_nodes_crashing_one_by_one(page, start_process):
    """The banner names a dead peer, and links to a survivor once the dashboard's node dies."""
    local = start_process()
    options = ["--peers", local.client.address, "--peer-timeout", 1]
    victim = start_process(*options)
    survivor = start_process(*options)
    wait_until(lambda: len(local.client.list_active_peers()) == 2)
    local.client.post("/increment/orders")
    page.open(local.client)
    assert not page.find("#problem").is_displayed()

    victim.kill()
    page.wait_for("#problem", f"{victim.client.address} has been unreachable")
    assert page.browser.title.startswith("! 1 down")
    page.check_layouts()

    local.kill()
    page.wait_for("#problem", "This node has not responded")
    page.check_layouts()
    assert page.read("#problem a") == survivor.client.address

    survivor.client.post("/increment/orders")
    page.click("#problem a")
    page.wait_for("#problem", "This node has no live peers")


def test_banner_does_not_move_the_hovered_row(page, start_node, tmp_path):
    """The layout shifts only after the pointer leaves the list."""
    folder = tmp_path / "disk"
    folder.mkdir()
    node = start_node(data=str(folder / "data"))
    node.post("/increment/orders?durable=true")
    page.open(node)
    page.wait_for("#node-list", "saved")
    row = page.find(".pick")
    position = row.rect
    page.hover(row)
    folder.rename(tmp_path / "elsewhere")
    node.post("/increment/orders")
    page.wait_for("#problem", "Cannot write the data file")
    assert row.rect == position
    page.hover(page.find("#cluster"))
    wait_until(lambda: row.rect["y"] > position["y"])
    page.check_layouts()
    position = row.rect
    page.hover(row)
    (tmp_path / "elsewhere").rename(folder)
    wait_until(lambda: not page.find("#problem").is_displayed())
    assert row.rect == position


@pytest.mark.parametrize(
    "options, problem",
    [
        ({"peers": ("127.0.0.1:1",)}, "waiting for 127.0.0.1:1"),
        ({"max_counters": 1}, "--max-counters"),
    ],
)
def test_banner_names_the_cause(page, start_node, options, problem):
    node = start_node(**options)
    node.post("/increment/orders")
    page.open(node)
    page.wait_for("#problem", problem)
    page.check_layouts()


# Editing.


@pytest.fixture
def guarded_node(start_node, tmp_path):
    """Return a client for a node with read, write and prefix-limited tokens."""
    tokens = "read reader\nwrite writer\nwrite shop-writer shop/\nread shop-writer\n"
    node = start_node(token_file=write_private(tmp_path / "tokens", tokens))
    node.headers["Authorization"] = "Bearer writer"
    node.post("/increments", json={"orders": 5, "shop/a": 2})
    return node


def sign_in(page, node, token):
    """Open the "orders" counter of `guarded_node` through the sign-in form."""
    page.open_url(f"http://{node.address}/#orders")
    page.wait_for("#sign-in", "This node requires a token")
    page.check_layouts()
    page.find("#token").send_keys(token, Keys.ENTER)
    page.wait_for("#value", "5")
    page.check_layouts()


def test_read_token_hides_controls(page, guarded_node):
    sign_in(page, guarded_node, "reader")
    assert page.read("#read-only") == "read-only"
    assert not page.find("#edit").is_displayed()
    assert guarded_node.count("orders") == 5


def test_write_outside_the_tokens_prefix_shows_an_error(page, guarded_node):
    sign_in(page, guarded_node, "shop-writer")
    page.click("#edit")
    page.click("#add")
    page.wait_for("#toast", "this request needs write permission")
    assert guarded_node.count("orders") == 5


@pytest.mark.parametrize("token", ["reader", "shop-writer"])
def test_signing_out_asks_for_a_token_again(page, guarded_node, token):
    sign_in(page, guarded_node, token)
    page.wait_for("#about", " MB")  # the sign-out button moves when the memory usage appears
    page.click("#sign-out")
    page.wait_for("#sign-in", "This node requires a token")


def test_increment_buttons_disappear_while_the_node_is_down(page, start_process):
    process = start_process()
    process.client.post("/increment/orders")
    page.open(process.client)
    page.click("#edit")
    button = page.find('[aria-label="+1 to orders"]')
    page.hover(button)
    assert button.is_displayed()
    process.kill()
    page.wait_for("#problem", "This node has not responded")
    assert not button.is_displayed()


def test_rows_do_not_reorder_under_the_pointer(page, node):
    """A click and its undo reach the hovered counter, even if larger counters have appeared."""
    node.post("/increments", json={"orders": 5, "views": 3})
    page.open(node)
    page.click("#edit")
    button = page.find('[aria-label="+1 to views"]')
    page.hover(button)
    node.post("/increments", json={f"a{number}": 1000 for number in range(10)})
    page.wait_for("#new", "Show 10 new")
    webdriver.ActionChains(page.browser).click().perform()
    wait_until(lambda: node.count("views") == 4)
    page.wait_for("#toast", "views +1")
    assert page.list_names() == ["orders", "views"]
    page.click("#new")
    assert len(page.list_names()) == 12
    page.click("#toast button")
    wait_until(lambda: node.count("views") == 3)
    assert node.count("orders") == 5


def test_setting_a_value_requires_confirmation(page, node):
    node.post("/increment/shop/über uns?amount=1234")
    page.open(node)
    page.click(".pick")
    page.click("#edit")
    page.click("#set")
    assert page.read("#question-text").startswith("shop/über uns is currently 1,234.")
    page.click("#cancel")
    assert node.count("shop/über uns") == 1234
    page.click("#set")
    page.find("#new-value").send_keys(Keys.BACKSPACE, "70")
    page.click("#confirm")
    page.wait_for("#value", "70")
    assert node.count("shop/über uns") == 70


def test_keyboard_navigation(page, node):
    amounts = {f"counter-{number:02}": 99 - number for number in range(30)}
    node.post("/increments", json=amounts)
    page.open(node)
    page.press("j", "j", Keys.ENTER)
    page.wait_for("#name", "counter-01")
    page.press(Keys.ESCAPE)
    page.wait_for("#name", "All counters")
    page.press("/", "25")
    assert page.list_names() == ["counter-25"]


# Networking.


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
        threading.Thread(target=proxy.serve_forever).start()
        page.open_url(f"http://127.0.0.1:{proxy.server_port}/counters/#shop/orders")
        page.wait_for("#value", "1")
        page.click("#edit")
        page.click("#add")
        page.wait_for("#value", "2")
        page.browser.get("about:blank")
        proxy.shutdown()
    assert node.count("shop/orders") == 2


def test_polling_is_limited_to_two_requests_per_second(page, node):
    node.post("/increment/orders")
    page.open(node, "orders")
    page.wait_for("#about", " MB")  # memory usage ends the initial load, which is not throttled
    page.browser.execute_script("performance.clearResourceTimings()")
    wait_until(lambda: len(page.list_request_times()) >= 10)
    pauses_ms = [later - earlier for earlier, later in pairwise(page.list_request_times())]
    assert min(pauses_ms) > 490


def test_hidden_tab_does_not_poll(page, node):
    node.post("/increment/orders")
    page.open(node, "orders")
    page.wait_for("#about", " MB")  # memory usage ends the initial load
    page.browser.execute_script("""
        window.hasCheckedVisibility = false;
        Object.defineProperty(document, "hidden", {get() {
            performance.clearResourceTimings();
            window.hasCheckedVisibility = true;
            return true;
        }});
    """)
    wait_until(lambda: page.browser.execute_script("return hasCheckedVisibility"))
    assert page.list_request_times() == []
