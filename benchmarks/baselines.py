"""A minimal counter that shows what a ThreadingHTTPServer costs before it does real work.

It has no validation, limits, metrics or replication.
"""

import argparse
import json
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

counts: Counter[str] = Counter()
counts_lock = threading.Lock()


def increment(path: str) -> bytes:
    """Increment the counter for `path` and return the response body."""
    with counts_lock:
        counts[path] += 1
        value = counts[path]
    return json.dumps({"name": path, "count": value}).encode()


class Handler(BaseHTTPRequestHandler):
    """A handler that skips header parsing, to give an upper bound for a threaded server."""

    disable_nagle_algorithm = True

    def parse_request(self) -> bool:
        self.command, self.path, _ = self.raw_requestline.decode().split()
        self.close_connection = False
        while self.rfile.readline().strip():
            pass
        return True

    def do_POST(self) -> None:
        body = increment(self.path)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body) + body)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True)
    ThreadingHTTPServer.request_queue_size = 1024
    ThreadingHTTPServer(("127.0.0.1", parser.parse_args().port), Handler).serve_forever()
