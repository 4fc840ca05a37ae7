"""A website that loads count_views.js from a node."""

import contextlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.helpers import PROGRAM

PAGE = (PROGRAM.parent / "examples/public_page.html").read_text(encoding="utf-8")
SCRIPT = (PROGRAM.parent / "counter/api/count_views.js").read_text(encoding="utf-8")
PERSON = "Mozilla/5.0 (Linux; Android 13; CUBOT P80) AppleWebKit/537.36 Chrome/140.0 Safari/537.36"
# Makes a browser that Selenium drives look like a person's, or the script would count nothing.
DISGUISE = f"""<script>
    Object.defineProperty(navigator, "webdriver", {{value: location.pathname == "/automated"}});
    Object.defineProperty(navigator, "userAgent", {{value: "{PERSON}"}});
</script>"""


class Site(ThreadingHTTPServer):
    """Serves `pages` by path, and the example page at every other path, all with `headers`."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), SiteHandler)
        self.url = f"http://localhost:{self.server_port}"
        self.pages = {"/count_views.js": SCRIPT}
        self.headers = {}
        self.requested = []
        self.node = None

    def add_page(self, path, html, attributes=""):
        """Add a page that loads the script from the node, after some HTML."""
        tag = f'<script {attributes} src="{self.node.url}/count_views.js"></script>'
        self.pages[path] = f"{html}{tag}"

    def list_counts(self, prefix):
        owner = {"Authorization": "Bearer owner"}
        counts = self.node.get(f"/counts?prefix={prefix}&last=2", headers=owner).json()["counts"]
        return {name.partition("@")[0]: count for name, count in counts.items()}

    def list_views(self):
        return self.list_counts("views/")


class SiteHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        site = self.server
        site.requested.append(self.path)
        body = site.pages.get(self.path, PAGE.replace("http://localhost:8080", site.node.url))
        self.send_response(200)
        self.send_header("Content-Type", "text/javascript" if body == SCRIPT else "text/html")
        for name, value in site.headers.items():
            self.send_header(name, value)
        self.end_headers()
        if body.lstrip().startswith("<"):
            self.wfile.write(f"<!doctype html>{DISGUISE}".encode())
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serve_site():
    with Site() as site:
        threading.Thread(target=site.serve_forever).start()
        try:
            yield site
        finally:
            site.shutdown()
