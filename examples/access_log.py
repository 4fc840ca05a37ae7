"""Load the page views and referrers in a web server's access logs into daily counters.

    pip install requests ./client
    python examples/access_log.py --site blog.example /var/log/nginx/access.log*

If the logs have 70 views of /about on some day, and the nodes have 50, the count becomes 70. If the
nodes have 70 or more, it stays. So a second run never counts a line twice. For the same reason,
two logs that each have a part of one day must be loaded together.

Robots, paths and referrers are treated as in count_views.js. Visitors are not loaded, because a log
does not have the script's ids. Set COUNTER_SERVERS and COUNTER_TOKEN as for the `counter` command.
"""

import argparse
import bisect
import gzip
import re
import sys
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import date, datetime
from typing import NamedTuple
from urllib.parse import quote, unquote

from counter_client import CounterError, Counters, Row
from counter_client.values import batches

# Combined Log Format, or Common Log Format, which lacks the last two fields.
QUOTED = r'(?:[^"\\]|\\.)*'
LOG_LINE = re.compile(
    rf'\[(?P<time>[^][]+)\] "(?P<request>{QUOTED})" (?P<status>\d{{3}}) \S+'
    rf'(?: "(?P<referrer>{QUOTED})" "(?P<agent>{QUOTED})")?'
)
FEED = re.compile(r"/(feed|rss|atom)/?(\?|$)|[?&](feed|flav|format)=(rss|atom)")
ASSET = re.compile(
    r"\.(css|m?js|map|json|xml|txt|webmanifest|wasm|ico|png|jpe?g|gif|svg|webp|avif|woff2?|ttf|otf"
    r"|eot|mp[34]|webm|ogg|swf|pdf|zip|t?gz|bz2|xz|jar|deb|rpm|exe|dmg)$|^/(api|wp-json)/"
)
PROGRESS_LINES = 100_000

# These four are the same as in count_views.js.
ROBOT = re.compile(
    r"^(?!mozilla/|opera/)|compatible;|https?:|\b(?!cubot)\w*bot\b|crawl|spider|headless"
    r"|lighthouse|google-|preview|monitor|uptime|pingdom|statuscake|synthetic|zgrab",
    re.ASCII | re.IGNORECASE,
)
HOST = re.compile(r"[a-z-]+://(?:www\.)?([\w.-]*\w)", re.ASCII)
NEEDS_ESCAPING = re.compile(r"[%@\x00-\x1f\x7f-\x9f\u2028\u2029]")
MAX_TEXT_BYTES = 240

DailyCounts = Counter[tuple[str, date]]  # by counter name and day


class View(NamedTuple):
    """A page view, and the names of the counters to which it adds 1."""

    time: datetime
    names: list[str]
    has_user_agent: bool


class Skipped(Exception):
    """A line does not count. The message completes "Skipped 12 lines: ..."."""


class Calendar:
    """The days that the nodes keep, in their time zone."""

    def __init__(self, counters: Counters) -> None:
        self._end = counters.current_window("views/@1d").ends_at
        self._starts = [start for start, _ in counters.windows("views/@1d")]

    def find_day(self, time: datetime) -> date:
        """Return the day that contains a time. Raises Skipped if the nodes do not keep it."""
        if time < self._starts[0]:
            raise Skipped(f"too old; the nodes keep the days since {self._starts[0].date()}")
        if time.timestamp() >= self._end:
            raise Skipped("in the future")
        return self._starts[bisect.bisect_right(self._starts, time) - 1].date()


def is_page(url: str) -> bool:
    """Return True for /blog/, /about.html and /@a.b, but not for /favicon.ico or /?feed=rss2."""
    path = url.partition("?")[0].lower()
    return path.startswith("/") and not FEED.search(url) and not ASSET.search(path)


def host_of(url: str) -> str | None:
    """Return "example.com" for "https://www.example.com:8443/a", or None if there is no host."""
    match = HOST.match(url.lower())
    return match[1] if match else None


def daily_name(prefix: str, text: str) -> str:
    """Return "views/%40ann@1d" for "views" and "@ann/"."""
    escaped = NEEDS_ESCAPING.sub(lambda match: quote(match[0]), text)
    shortened = escaped.encode()[:MAX_TEXT_BYTES].decode(errors="ignore")
    return f"{prefix}/{shortened.rstrip('/')}@1d"


def parse_view(line: str, site: str | None) -> View:
    """Return the view in a line, with its referrer if `site` is known. Raises Skipped."""
    fields = LOG_LINE.search(line)
    if not fields:
        raise Skipped("not in Common or Combined Log Format")
    method, _, rest = fields["request"].partition(" ")
    url = re.split("[ #]", rest)[0].replace("\\x", "%")  # nginx writes raw bytes as \xC3
    # 304 means that the browser showed the page from its cache.
    if method != "GET" or fields["status"] not in ("200", "304") or not is_page(url):
        raise Skipped("images, scripts, feeds, downloads, API calls, redirects and errors")
    has_user_agent = fields["agent"] is not None
    if has_user_agent and ROBOT.search(fields["agent"]):
        raise Skipped("robots")
    try:
        time = datetime.strptime(fields["time"], "%d/%b/%Y:%H:%M:%S %z")
    except ValueError:
        raise Skipped("the time is not like 31/Dec/2026:23:59:00 -0800") from None

    path = unquote(url.partition("?")[0].removeprefix("/"))
    if {".", ".."} & set(path.split("/")):
        raise Skipped("paths with . or .., which no browser sends")
    names = [daily_name("views", path)]
    referrer = host_of(fields["referrer"] or "")
    if site and referrer and referrer != site:
        names.append(daily_name("referrers", referrer))
    return View(time, names, has_user_agent)


def read_lines(paths: list[str]) -> Iterator[str]:
    """Yield the lines of some files, which may end in .gz, or without any, of standard input."""
    if not paths:
        yield from (line.decode(errors="replace") for line in sys.stdin.buffer)
    by_first_line: dict[bytes, str] = {}
    for path in paths:
        open_file = gzip.open if path.endswith(".gz") else open
        with open_file(path, "rb") as file:
            first_line = file.readline()
            if first_line and first_line in by_first_line:
                sys.exit(f"{path} begins like {by_first_line[first_line]}; give only one of them")
            by_first_line[first_line] = path
            file.seek(0)
            yield from (line.decode(errors="replace") for line in file)


def count_views(lines: Iterable[str], site: str | None, calendar: Calendar) -> DailyCounts:
    """Add up a whole log in memory, and print what was found and what was skipped."""
    counts: DailyCounts = Counter()
    skipped: Counter[str] = Counter()
    views = without_user_agent = 0
    for number, line in enumerate(lines, start=1):
        if number % PROGRESS_LINES == 0:
            print(f"Read {number:,} lines", flush=True)
        try:
            view = parse_view(line, site)
            day = calendar.find_day(view.time)
        except Skipped as reason:
            skipped[str(reason)] += 1
            continue
        counts.update((name, day) for name in view.names)
        views += 1
        if not view.has_user_agent:
            without_user_agent += 1

    print(f"Found {views:,} views")
    for why, total in skipped.most_common():
        print(f"Skipped {total:,} lines: {why}")
    if without_user_agent:
        print(f"{without_user_agent:,} views may be by robots: their lines have no user agent")
    return counts


def find_increases(counters: Counters, counts: DailyCounts) -> list[Row]:
    """Return a row for each count that is higher than the one that the nodes have."""
    increases = dict(counts)
    for prefix in ("views/", "referrers/"):
        for name, start, stored in counters.rows(prefix, window="1d", fresh=True):
            assert isinstance(start, datetime)
            if stored >= counts[name, start.date()]:
                increases.pop((name, start.date()), None)
    return [Row(name, day, count) for (name, day), count in sorted(increases.items())]


def write(counters: Counters, rows: list[Row]) -> Counter[str]:
    """Set the counts, and return how many of them the nodes rejected, by reason."""
    rejected: Counter[str] = Counter()
    sent = 0
    for batch in batches(rows):
        receipt = counters.write_rows(batch, replace=True)
        rejected.update(reason for _, reason in receipt.rejected)
        sent += len(batch)
        print(f"Sent {sent:,} of {len(rows):,} daily counts", flush=True)
    return rejected


def load(counters: Counters, paths: list[str], site: str | None, is_dry_run: bool = False) -> None:
    """Read all of the logs, and only then write what the nodes lack."""
    counts = count_views(read_lines(paths), site, Calendar(counters))
    if not counts:
        sys.exit("Nothing to load")
    if is_dry_run:
        totals: Counter[str] = Counter()
        for (name, _), count in counts.items():
            totals[name] += count
        print(*(f"{count:12,} {name}" for name, count in totals.most_common(30)), sep="\n")
        return
    if not site:
        print("Referrers are left out: --site is needed to tell them from your own pages")
    rows = find_increases(counters, counts)
    print(f"The nodes already have {len(counts) - len(rows):,} of {len(counts):,} daily counts")
    if rejected := write(counters, rows):
        sys.exit("\n".join(f"Rejected {n:,} daily counts: {why}" for why, n in rejected.items()))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("logs", nargs="*", help="plain or .gz files; by default, standard input")
    parser.add_argument("--site", help="your site's host name, which is not a referrer")
    parser.add_argument("--dry-run", action="store_true", help="only list the largest counters")
    arguments = parser.parse_args()
    site = None
    if arguments.site:
        site = host_of(arguments.site) or host_of(f"https://{arguments.site}")
    try:
        with Counters(deadline=120) as counters:
            load(counters, arguments.logs, site, arguments.dry_run)
    except (CounterError, OSError, EOFError, zlib.error) as error:
        sys.exit(f"Stopped: {error}\nIt is safe to run this again.")


if __name__ == "__main__":
    main()
