"""Reads web server access logs for `counter import-log`, and parses each line into a `LogEntry`.

The format is detected line by line. A line that starts with "{" is parsed as Caddy's JSON, and any
other as the Common or Combined Log Format of nginx and Apache, such as:

    192.0.2.7 - - [31/Dec/2026:23:59:00 -0800] "GET /about HTTP/1.1" 200 512 "REFERRER" "AGENT"
"""

import contextlib
import gzip
import json
import os
import re
import zlib
from collections.abc import Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timezone

import click

from ..output import NOTHING_IMPORTED, ExitStatus, fail, read_with_progress

# LOG_LINE matches Combined Log Format, and Common Log Format, which lacks the referrer and user
# agent. In a shared log, lines may begin with a virtual host such as "blog.example:443".
VIRTUAL_HOST = r"[\w.-]+:\d+|[\w.-]+\.[A-Za-z][\w-]*"
QUOTED = r'(?:[^"\\]|\\.)*'
LOG_LINE = re.compile(
    rf"(?:(?<!\S)(?:(?P<host>{VIRTUAL_HOST}) )?(?P<address>\S+) \S+ \S+ )?"
    rf'\[(?P<time>[^][]+)\] "(?P<request>{QUOTED})" (?P<status>\d{{3}}) \S+'
    rf'(?: "(?P<referrer>{QUOTED})" "(?P<agent>{QUOTED})"(?P<extra>.*))?'
)
# Many formats append quoted request headers. nginx's Docker image appends X-Forwarded-For.
EXTRA_FIELD = re.compile(f'"({QUOTED})"')
ADDRESS = re.compile(r"\d+(\.\d+){3}|[\da-fA-F]*:[\da-fA-F]*:[\da-fA-F:.]+")
# A container's log may begin with a colored name, whose last code sticks to the host or address.
COLOR_CODE = re.compile(r"\x1b\[[\d;]*m")

# A browser puts "prefetch" in one of these headers when it loads a page before the user opens it.
PURPOSE_HEADERS = ("Sec-Purpose", "Purpose", "X-Moz")


@dataclass(frozen=True, kw_only=True)
class LogEntry:
    """One logged request, in any format. `host` and `agent` are None if the format lacks them.

    Attributes:
        addresses: Any addresses from X-Forwarded-For, and then the client address that the web
            server logged. The first is taken to be the visitor's.
        content_type: The response's Content-Type, or empty if it was not logged.
    """

    time: datetime
    host: str | None
    addresses: list[str]
    method: str
    url: str
    status: int
    referrer: str
    agent: str | None
    is_prefetch: bool
    content_type: str = ""


class SkippedLine(Exception):
    """Raised for a line that is not counted. The message completes "skipped 12 lines: ..."."""


def read_logs(paths: Sequence[str]) -> Generator[str, None, None]:
    """Yield the lines of several logs, or exit if a log is damaged or overlaps another."""
    # Overlapping logs would count the same views twice. If two logs overlap, one of them contains
    # the other's first line. So collect the first lines, and then watch for them while reading.
    numbers_by_first_line = {}
    for number, path in enumerate(paths):
        if os.path.isfile(path):  # Skip pipes, which can be read only once.
            with exit_if_damaged(path), open(path, "rb") as file:
                lines = gzip.open(file) if path.endswith(".gz") else file
                numbers_by_first_line[lines.readline()] = number

    for number, path in enumerate(paths):
        with exit_if_damaged(path), open_log(path) as log:
            for line in log:
                other = numbers_by_first_line.get(line, number)
                if other != number:
                    problem = f"{path} overlaps {paths[other]}; give only one of them"
                    fail(ExitStatus.REFUSED, problem, NOTHING_IMPORTED)
                yield line.decode(errors="replace")


@contextlib.contextmanager
def exit_if_damaged(path: str) -> Iterator[None]:
    """Exit with an error message if the block reads a truncated or corrupt gzip file."""
    try:
        yield
    except (EOFError, gzip.BadGzipFile, zlib.error) as error:
        fail(ExitStatus.REFUSED, f"{path} is damaged: {error}", NOTHING_IMPORTED)


@contextlib.contextmanager
def open_log(path: str) -> Iterator[Iterable[bytes]]:
    """Yield the lines of a plain or gzipped file, with a progress bar. "-" is standard input."""
    with click.open_file(path, "rb") as file:
        lines = gzip.open(file) if path.endswith(".gz") else file
        name = "standard input" if path == "-" else os.path.basename(path)
        with read_with_progress(lines, file, f"Reading {name}") as tracked_lines:
            yield tracked_lines


def parse_line(line: str) -> LogEntry:
    """Return the request in a line of any supported format, or raise SkippedLine."""
    if line.startswith("{"):
        return parse_caddy_line(line)

    fields = LOG_LINE.search(COLOR_CODE.sub("", line))
    if not fields:
        raise SkippedLine("not in Common or Combined Log Format, or in Caddy's JSON format")

    method, url = parse_request_line(fields["request"])
    extra_fields = EXTRA_FIELD.findall(fields["extra"] or "")
    return LogEntry(
        time=parse_time(fields["time"]),
        host=fields["host"],
        addresses=[*find_forwarded(extra_fields), fields["address"] or ""],
        method=method,
        url=url,
        status=int(fields["status"]),
        referrer=fields["referrer"] or "",
        agent=fields["agent"],
        is_prefetch=any(field.startswith("prefetch") for field in extra_fields),
    )


def parse_caddy_line(line: str) -> LogEntry:
    """Return the request in a line of Caddy's JSON log, or raise SkippedLine."""
    try:
        entry = json.loads(line)
        request = entry["request"]
        headers = request["headers"]
        address = request.get("client_ip") or request.get("remote_ip", "")
        purposes = [value for name in PURPOSE_HEADERS for value in headers.get(name, [])]
        return LogEntry(
            time=datetime.fromtimestamp(entry["ts"], timezone.utc),
            host=request.get("host"),
            addresses=[*find_forwarded(headers.get("X-Forwarded-For", [])), address],
            method=request["method"],
            url=request["uri"],
            status=entry["status"],
            referrer=headers.get("Referer", [""])[0],
            agent=headers.get("User-Agent", [""])[0],
            is_prefetch="Next-Router-Prefetch" in headers or "prefetch" in " ".join(purposes),
            content_type=" ".join(entry.get("resp_headers", {}).get("Content-Type", [])),
        )
    except (ValueError, LookupError, TypeError, AttributeError, OverflowError, OSError):
        raise SkippedLine(
            "not a request in Caddy's JSON format with the default time_format"
        ) from None


def find_forwarded(fields: list[str]) -> list[str]:
    """Return the addresses in X-Forwarded-For, or [] if none of the `fields` looks like it.

    Text logs do not label their fields, so this takes the first that is a list of IP addresses.
    """
    for field in fields:
        addresses = [part.strip() for part in field.split(",")]
        if all(map(ADDRESS.fullmatch, addresses)):
            return addresses
    return []


def parse_request_line(request_line: str) -> tuple[str, str]:
    """Return the method and the URL: ("GET", "/about") for "GET /about#team HTTP/1.1"."""
    method, _, rest = request_line.partition(" ")
    url, _, _protocol = rest.partition(" ")
    url, _, _fragment = url.partition("#")
    return method, url.replace("\\x", "%")  # nginx logs a raw byte as \xC3 instead of %C3.


def parse_time(text: str) -> datetime:
    """Parse the timestamp of a log line, or raise SkippedLine."""
    try:
        return datetime.strptime(text, "%d/%b/%Y:%H:%M:%S %z")
    except ValueError:
        raise SkippedLine("the time is not like 31/Dec/2026:23:59:00 -0800") from None
