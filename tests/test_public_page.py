"""examples/public_page.html in a real browser."""

import re
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

import pytest
from counter_client import escape_name

from tests.helpers import PROGRAM, wait_until, write_private
from tests.test_docs import find_blocks, read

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


@pytest.mark.parametrize("path", ["/@alice/", "/über uns/日本語/", "/100%/a+b/%40/"])
def test_page_names_its_counter_as_the_client_does(browser, start_node, origin, tmp_path, path):
    node = start_node(cors_origin=(origin,))
    folder = tmp_path / path.strip("/")
    folder.mkdir(parents=True)
    page = PAGE.replace("http://localhost:8080", node.url)
    (folder / "index.html").write_text(page, encoding="utf-8")
    browser.get(origin + quote(path, safe="/@+"))
    expected = {escape_name(f"views{path}") + "@1d:400": 1}
    wait_until(lambda: node.get("/counts?last=2").json()["counts"] == expected)


def test_guide_names_counters_as_the_page_does():
    [script] = find_blocks(read("docs/guides/page-views.md"), "js")
    *naming, _send = script.splitlines()
    assert all(line in PAGE for line in naming)
