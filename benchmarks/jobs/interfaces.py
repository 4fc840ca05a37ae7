"""The same operations through HTTP, the Python client and the commands, so a job is written once.

Each class has only the operations that its interface offers. Keyword arguments are parameters of
the HTTP API, such as `last` or `by`, which have the same names in all three.
"""

import csv
import http.client
import io
import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from counter_client import Counters, Row
from processes import HOST, Server

from .data import chunks

TIMEOUT_S = 600  # A slow call has to finish, because a retry would add to its cost.
ROWS_PER_BATCH = 500  # With long names, a full batch of 1,000 would exceed 64 KiB.
PAGE_SIZES = [100_000, 1000]  # The limit depends on the report and on the node's version.
PEAK_MEMORY = [sys.executable, "-I", "-S", str(Path(__file__).with_name("peak_memory.py"))]


class BadRequest(Exception):
    """A node has responded with 400."""


class Interface:
    """A way to call one node."""

    label: str
    # The largest peak memory of the processes that it has started, if any.
    peak_bytes: int | None = None

    def __init__(self, node: Server, checkout: Path, folder: Path) -> None:
        self.node = node
        self.checkout = checkout
        self.folder = folder


class Http(Interface):
    """Sends requests on one connection, with the standard library."""

    label = "HTTP"

    def __init__(self, node: Server, checkout: Path, folder: Path) -> None:
        super().__init__(node, checkout, folder)
        self._connection = http.client.HTTPConnection(HOST, node.port, timeout=TIMEOUT_S)

    def send(self, method: str, path: str, body: Any = None, key: str = "", **query: Any) -> bytes:
        """Send a request, with `body` as JSON and an idempotency `key`, and return its response."""
        url = f"{quote(path)}?{urlencode(query).replace('=True', '=true')}"
        content = None if body is None else json.dumps(body).encode()
        self._connection.request(method, url, content, {"Idempotency-Key": key} if key else {})
        response = self._connection.getresponse()
        content = response.read()
        if response.status != 200:
            error = BadRequest if response.status == 400 else RuntimeError
            raise error(f"{method} {path} got {response.status}: {content[:500]!r}")
        return content

    def get(self, path: str, **query: Any) -> Any:
        return json.loads(self.send("GET", path, **query))

    def increment(self, name: str, amount: int, **options: Any) -> None:
        self.send("POST", f"/increment/{name}", amount=amount, **options)

    def batch(self, amounts: Mapping[str, Any]) -> None:
        self.send("POST", "/increments", amounts)

    def reset(self, name: str, to: int) -> None:
        self.send("POST", f"/reset/{name}", to=to)

    def delete(self, name: str) -> None:
        self.send("DELETE", f"/count/{name}")

    def load(self, rows: Sequence[Row], replace: bool = False) -> None:
        query = {"mode": "set"} if replace else {}
        for batch in chunks(rows, ROWS_PER_BATCH):
            body: dict[str, list[tuple[str, int]]] = {}
            for name, day, count in batch:
                body.setdefault(name, []).append((day, count))
            self.send("POST", "/increments", body, **query)

    def count(self, name: str, **options: Any) -> int:
        return self.get(f"/count/{name}", **options)["count"]

    def history(self, name: str) -> list[int]:
        return [count for _, count in self.get(f"/count/{name}", last="all")["windows"]]

    def top(self, prefix: str, **options: Any) -> dict[str, int]:
        return self.get("/counts", prefix=prefix, order="value", limit=10, **options)["counts"]

    def counts(self, prefix: str, **options: Any) -> dict[str, int]:
        """Read all pages, with the largest of the `PAGE_SIZES` that the node accepts."""
        largest, usual = PAGE_SIZES
        try:
            return self._read_pages(prefix=prefix, limit=largest, **options)
        except BadRequest:
            return self._read_pages(prefix=prefix, limit=usual, **options)

    def _read_pages(self, **query: Any) -> dict[str, int]:
        page = self.get("/counts", **query)
        counts = page["counts"]
        while page["next"] is not None:
            page = self.get("/counts", start=page["next"], **query)
            counts.update(page["counts"])
        return counts

    def sum(self, prefix: str, **options: Any) -> int:
        return self.get("/sum", prefix=prefix, **options)["total"]

    def export(self, prefix: str) -> str:
        return self.send("GET", "/counts", prefix=prefix, format="csv").decode()


class Client(Interface):
    """Calls the Python client."""

    label = "Python"

    def __init__(self, node: Server, checkout: Path, folder: Path) -> None:
        super().__init__(node, checkout, folder)
        self.counters = Counters(node.url, timeout=TIMEOUT_S, deadline=TIMEOUT_S)

    def increment(self, name: str, amount: int, **options: Any) -> None:
        self.counters.increment(name, amount, **options)

    def batch(self, amounts: Mapping[str, Any]) -> None:
        self.counters.increment_many(amounts)

    def reset(self, name: str, to: int) -> None:
        self.counters.reset(name, to)

    def delete(self, name: str) -> None:
        self.counters.delete(name)

    def load(self, rows: Sequence[Row], replace: bool = False) -> None:
        for batch in chunks(rows, ROWS_PER_BATCH):
            self.counters.write_rows(batch, replace=replace)

    def count(self, name: str, **options: Any) -> int:
        return self.counters.count(name, **options)

    def history(self, name: str) -> list[int]:
        return [count for _, count in self.counters.windows(name)]

    def top(self, prefix: str, **options: Any) -> dict[str, int]:
        return dict(self.counters.top(prefix, **options))

    def counts(self, prefix: str, **options: Any) -> dict[str, int]:
        return dict(self.counters.counts(prefix, **options))

    def sum(self, prefix: str, **options: Any) -> int:
        return self.counters.sum(prefix, **options).total

    def export(self, prefix: str) -> str:
        return self.counters.export(prefix)


class Program(Interface):
    """An interface that starts a process for each call."""

    def run_python(self, *arguments: object, stdin: str = "") -> str:
        """Run Python in the job's folder, note its peak memory, and return its output."""
        peak_file = self.folder / "peak-memory"
        command = [*PEAK_MEMORY, peak_file, sys.executable, *map(str, arguments)]
        process = subprocess.run(
            command, input=stdin, capture_output=True, encoding="utf-8", cwd=self.folder
        )
        if process.returncode:
            raise RuntimeError(f"{arguments} exited with {process.returncode}: {process.stderr}")
        self.peak_bytes = max(self.peak_bytes or 0, int(peak_file.read_text()) * 1024)
        return process.stdout


class Command(Program):
    """Runs `counter`."""

    label = "`counter`"

    def run(self, *arguments: object, stdin: str = "", **options: Any) -> str:
        """Run a subcommand. Each of the `options` becomes --NAME=VALUE, or --NAME if it is True."""
        options.update(servers=self.node.url, timeout=TIMEOUT_S)
        flags = [f"--{k}" if value is True else f"--{k}={value}" for k, value in options.items()]
        return self.run_python("-m", "counter_client", *arguments, *flags, stdin=stdin)

    def increment(self, name: str, amount: int, **options: Any) -> None:
        self.run("incr", name, amount, **options)

    def batch(self, amounts: Mapping[str, Any]) -> None:
        self.run("batch", json.dumps(amounts))

    def reset(self, name: str, to: int) -> None:
        self.run("reset", name, to=to)

    def delete(self, name: str) -> None:
        self.run("delete", name, yes=True)

    def load(self, rows: Sequence[Row], replace: bool = False) -> None:
        text = io.StringIO()
        csv.writer(text).writerows(rows)
        self.run("import", *(["--set"] if replace else []), stdin=text.getvalue())

    def count(self, name: str, **options: Any) -> int:
        return int(self.run("get", name, **options))

    def history(self, name: str) -> list[int]:
        return list(parse_lines(self.run("history", name)).values())

    def top(self, prefix: str, **options: Any) -> dict[str, int]:
        return parse_lines(self.run("top", prefix, **options))

    def counts(self, prefix: str, **options: Any) -> dict[str, int]:
        return parse_lines(self.run("ls", prefix, **options))

    def sum(self, prefix: str, **options: Any) -> int:
        return int(self.run("sum", prefix, **options))

    def export(self, prefix: str) -> str:
        return self.run("export", prefix)


class ServerCommand(Program):
    """Runs `counter-server`."""

    label = "`counter-server`"

    def run(self, *arguments: object) -> str:
        """Run a subcommand with the node's options."""
        _python, script, *options = self.node.command
        return self.run_python(script, *arguments, *options)


def parse_lines(output: str) -> dict[str, int]:
    """Parse the lines of a label, a tab and a count that `counter` prints to a pipe."""
    pairs = (line.split("\t") for line in output.splitlines())
    return {label: int(count) for label, count in pairs}


def parse_export(text: str) -> list[Row]:
    """Return the rows of a CSV export of daily counters, sorted."""
    _header, *rows = csv.reader(io.StringIO(text))
    return sorted(Row(name, start[: len("2026-11-03")], int(count)) for name, start, count in rows)
