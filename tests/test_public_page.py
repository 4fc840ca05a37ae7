"""examples/public_page.html in a real browser."""

import re
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.helpers import PROGRAM, wait_until, write_private

pytestmark = pytest.mark.heavy

PAGE = (PROGRAM.parent / "examples/public_page.html").read_text(encoding="utf-8")
TOKENS = re.search(r"printf '(.*)'", PAGE)[1].replace(r"\n", "\n")


@pytest.fixture
def origin(tmp_path):
    """The origin of a static web server for tmp_path."""
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://localhost:{server.server_port}"
        server.shutdown()


def test_page_counts_and_shows_its_views_without_a_token(browser, start_node, origin, tmp_path):
    node = start_node(token_file=write_private(tmp_path / "tokens", TOKENS), cors_origin=(origin,))
    page = PAGE.replace("http://localhost:8080", node.url)
    (tmp_path / "index.html").write_text(page, encoding="utf-8")

    def shown_views():
        return browser.find_element("id", "views").text

    browser.get(origin)
    wait_until(lambda: shown_views() == "1")
    browser.refresh()
    wait_until(lambda: shown_views() == "2")
