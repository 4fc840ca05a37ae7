"""Drives the dashboard through Selenium. The methods that send CDP commands need Chromium."""

import contextlib

from selenium.common.exceptions import (
    ElementClickInterceptedException,
    ElementNotInteractableException,
    StaleElementReferenceException,
    WebDriverException,
)
from selenium.webdriver import ActionChains, Keys

from tests.helpers import wait_until

PAGE_CHANGED = (
    ElementClickInterceptedException,
    ElementNotInteractableException,
    StaleElementReferenceException,
)
CSS = "css selector"
BLANK = "about:blank"
LAYOUTS = [(390, "dark"), (1280, "light")]

RUN_AXE = """
const done = arguments[0];
const describe = ({id, nodes}) => nodes.map(node => `${id}: ${node.html} ${node.failureSummary}`);
axe.run({resultTypes: ["violations"]}).then(({violations}) => done(violations.flatMap(describe)));
"""
FIND_CLIPPED_TEXT = """
return [...document.querySelectorAll("body *")].filter(element => {
  const {left, right} = element.getBoundingClientRect();
  const isOutside = left < 0 || right > document.documentElement.clientWidth;
  const isCut = element.matches(".name, .total") && element.scrollWidth > element.clientWidth;
  return element.checkVisibility() && (isOutside || isCut);
}).map(element => element.outerHTML);
"""
FIND_CLICKABLE = """
const [selector, text] = arguments;
return [...document.querySelectorAll(selector)].find(element => {
  const box = element.closest("select") ?? element; // An option has no box of its own.
  const isVisible = box.checkVisibility({visibilityProperty: true, opacityProperty: true});
  const hasText = element.innerText.replace(/\\s+/g, " ").includes(text);
  return isVisible && hasText && !element.disabled;
});
"""
READ_CARDS = """
const read = (parent, selector) => [...parent.querySelectorAll(selector)]
  .map(element => element.textContent.replace(/\\s+/g, " ").replace(/ ?– ?/g, "–"));
return [...document.querySelectorAll(".tile, .page")].map(card => [read(card, "h2")[0], {
  total: read(card, ".total")[0],
  change: read(card, ".badge, .before").join(" "),
  notes: read(card, ".notes li"),
  bars: read(card, ".readout"),
  rows: read(card, ".name").map((name, row) => [name, read(card, ".value")[row]]),
}]);
"""


class Page:
    """The dashboard in a browser. Methods that take a CSS selector wait for a match."""

    def __init__(self, browser, downloads=None):
        self.browser = browser
        self.downloads = downloads

    def open(self, node, fragment=""):
        self.open_url(f"{node.url}/#{fragment}")

    def open_url(self, url):
        if self.browser.current_url != BLANK:
            self.browser.get(BLANK)  # Changing only the fragment would not reload.
        self.browser.get(url)
        wait_until(lambda: self.read_all(".summary, .message, #sign-in"))

    def go_to(self, fragment):
        """Change to another view as a link would, which is much faster than loading the page."""
        script = """addEventListener("hashchange", () => arguments[1](), {once: true});
            location.hash = arguments[0]"""
        self.browser.execute_async_script(script, fragment)
        self.find("#content[aria-busy=false]")

    def open_card(self, node, fragment):
        """Return the texts of a view's only card. The page is loaded unless it is open already."""
        if self.browser.current_url.startswith(f"{node.url}/"):
            self.go_to(fragment)
        else:
            self.open(node, fragment)
        [card] = self.read_cards().values()
        return card

    def _send_command(self, name, parameters):
        """Send a CDP command whose effect the next test does not inherit; see isolation.py."""
        self.browser.execute("executeCdpCommand", {"cmd": name, "params": parameters})

    def find(self, selector):
        return wait_until(lambda: self.browser.find_elements(CSS, selector))[0]

    def read_all(self, selector):
        """Return the text of each visible match, with its white space normalized."""
        script = """return [...document.querySelectorAll(arguments[0])]
            .filter(element => element.checkVisibility({visibilityProperty: true}))
            .map(element => element.innerText)"""
        return [" ".join(text.split()) for text in self.browser.execute_script(script, selector)]

    def read(self, selector):
        return wait_until(lambda: self.read_all(selector))[0]

    def read_rows(self):
        """Return the ranked list as "NAME VALUE", from the top."""
        return self.read_all(".rows li")

    def read_cards(self):
        """Return the texts of each tile, or of a group's page, by title."""
        return dict(self.browser.execute_script(READ_CARDS))

    def read_totals(self):
        return {title: card["total"] for title, card in self.read_cards().items()}

    def choose_period(self, label):
        self.click("#presets a", label)
        self.wait_for("#presets [aria-current=true]", label)  # changes together with the numbers

    def wait_for_rows(self, *rows):
        wait_until(lambda: self.read_rows() == list(rows))

    def wait_for(self, selector, text):
        wait_until(lambda: any(text in each for each in self.read_all(selector)))

    def wait_for_total(self, total):
        wait_until(lambda: self.read_all(".page .total") == [f"{total:,}"])

    def click(self, selector, text=""):
        """Click the first visible, enabled match that contains `text`."""

        def try_to_click():
            with contextlib.suppress(*PAGE_CHANGED):
                if element := self.browser.execute_script(FIND_CLICKABLE, selector, text):
                    element.click()
                    return True
            return False

        wait_until(try_to_click)

    def tap(self, selector):
        """Touch the middle of the first match, as a finger would."""
        box = self.find(selector).rect
        point = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
        for kind, points in ("touchStart", [point]), ("touchEnd", []):
            event = {"type": kind, "touchPoints": points}
            self._send_command("Input.dispatchTouchEvent", event)

    def paste(self, selector, text):
        self.focus(selector)
        self._send_command("Input.insertText", {"text": text})

    def scroll_to(self, top):
        """Scroll, and wait until the page has come to rest."""
        script = """addEventListener("scrollend", () => arguments[1](), {once: true});
            scroll(0, arguments[0])"""
        self.browser.execute_async_script(script, top)

    @property
    def scroll_top(self):
        return self.browser.execute_script("return scrollY")

    def focus(self, selector):
        self.browser.execute_script("arguments[0].focus()", self.find(selector))

    @property
    def focused(self):
        """The element that has the focus."""
        return self.browser.switch_to.active_element

    def press_tab(self):
        """Press the Tab key, and return the element that then has the focus."""
        ActionChains(self.browser).send_keys(Keys.TAB).perform()
        return self.focused

    @contextlib.contextmanager
    def reloading(self):
        """Wait, at the end of the block, until it has made the page load again."""

        def has_reloaded():
            with contextlib.suppress(WebDriverException):  # there is no page in between
                return self.browser.execute_script("return !window.isOld")

        self.browser.execute_script("window.isOld = true")
        yield
        wait_until(has_reloaded)

    @contextlib.contextmanager
    def hold_requests(self, pattern):
        """Delay requests whose URL matches a pattern until the end of the block."""
        self._send_command("Fetch.enable", {"patterns": [{"urlPattern": pattern}]})
        try:
            yield
        finally:
            self._send_command("Fetch.disable", {})

    @contextlib.contextmanager
    def fail_requests(self, pattern):
        """Within the block, requests whose URL matches a pattern get no response."""
        self._send_command("Network.enable", {})
        self._send_command("Network.setBlockedURLs", {"urls": [pattern]})
        try:
            yield
        finally:
            self._send_command("Network.setBlockedURLs", {"urls": []})

    def download(self):
        """Download the CSV, and return its lines."""
        for earlier_file in self.downloads.glob("*.csv"):
            earlier_file.unlink()
        self.click(".download")
        [file] = wait_until(lambda: list(self.downloads.glob("*.csv")))
        wait_until(lambda: file.exists() and file.stat().st_size)
        return file.read_text().splitlines()

    def set_layout(self, width, scheme, height=900, scale=1):
        size = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self._send_command("Emulation.setDeviceMetricsOverride", size)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self._send_command("Emulation.setEmulatedMedia", {"features": features})

    def set_zone(self, name):
        self._send_command("Emulation.setTimezoneOverride", {"timezoneId": name})

    def check_layouts(self, axe_source):
        """Check for accessibility problems and clipped text, on a phone and on a desktop."""
        self.browser.execute_script(axe_source)
        for width, scheme in LAYOUTS:
            self.set_layout(width, scheme)
            assert self.browser.execute_async_script(RUN_AXE) == [], (width, scheme)
            assert self.browser.execute_script(FIND_CLIPPED_TEXT) == [], (width, scheme)

    def list_errors(self):
        """Return console errors other than failed requests."""
        messages = [entry["message"] for entry in self.browser.get_log("browser")]
        return [message for message in messages if "Failed to load resource" not in message]
