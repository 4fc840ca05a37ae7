"""Load the page views and referrers in a web server's access logs into daily counters.

    pip install requests ./client
    python examples/access_log.py --site blog.example /var/log/nginx/access.log*

If the logs have 70 views of /about on some day, and the nodes have 50, the count becomes 70. If the
nodes have 70 or more, the count is left alone. A second run therefore never counts a line twice.
For the same reason, two logs that each cover part of the same day must be loaded together.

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
from dataclasses import dataclass
from datetime import date, datetime
from urllib.parse import quote, unquote

from counter_client import CounterError, Counters, Row
from counter_client.values import batches

PROGRESS_LINES = 100_000
DRY_RUN_COUNTERS = 30
VIEW_STATUSES = ("200", "304")  # 304 means that the browser showed the page from its cache.

# A line in Combined Log Format, or in Common Log Format, which lacks the last two fields.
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

# The next four constants must agree with count_views.js.
ROBOT = re.compile(
    r"^(?!mozilla/|opera/)|compatible;|https?:|\b(?!cubot)\w*bot\b|crawl|spider|headless"
    r"|lighthouse|google-|preview|monitor|uptime|pingdom|statuscake|synthetic|zgrab",
    re.ASCII | re.IGNORECASE,
)
HOST = re.compile(r"[a-z-]+://(?:www\.)?([\w.-]*\w)", re.ASCII)
NEEDS_ESCAPING = re.compile(r"[%@\x00-\x1f\x7f-\x9f\u2028\u2029]")
MAX_TEXT_BYTES = 240

DailyCounts = Counter[tuple[str, date]]  # The keys are (counter name, day).


@dataclass(frozen=True)
class View:
    """A page view. `names` lists the counters to which the view adds 1."""

    time: datetime
    names: list[str]
    has_user_agent: bool


class Skipped(Exception):
    """A log line does not count as a view. The message completes "Skipped 12 lines: ..."."""


class Calendar:
    """The days that the nodes retain, in the cluster's time zone."""

    def __init__(self, counters: Counters) -> None:
        self._today_ends_at = counters.current_window("views/@1d").ends_at
        self._day_starts = [start for start, _ in counters.windows("views/@1d")]

    def find_day(self, time: datetime) -> date:
        """Return the day that contains a time, or raise Skipped if the nodes do not retain it."""
        oldest_start = self._day_starts[0]
        if time < oldest_start:
            raise Skipped(f"too old; the nodes keep the days since {oldest_start.date()}")
        if time.timestamp() >= self._today_ends_at:
            raise Skipped("in the future")

        next_day_index = bisect.bisect_right(self._day_starts, time)
        return self._day_starts[next_day_index - 1].date()


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("logs", nargs="*", help="plain or .gz files; by default, standard input")
    parser.add_argument("--site", help="your site's host name, which is not a referrer")
    parser.add_argument("--dry-run", action="store_true", help="only list the largest counters")
    arguments = parser.parse_args()

    site = None
    if arguments.site:  # This may be either a URL or a bare host name.
        site = host_of(arguments.site) or host_of(f"https://{arguments.site}")

    try:
        with Counters(deadline=120) as counters:
            load(counters, arguments.logs, site, is_dry_run=arguments.dry_run)
    except (CounterError, OSError, EOFError, zlib.error) as error:
        sys.exit(f"Stopped: {error}\nIt is safe to run this again.")


def load(counters: Counters, paths: list[str], site: str | None, is_dry_run: bool = False) -> None:
    """Read all of the logs, and only then write the counts that the nodes lack."""
    counts = count_views(read_lines(paths), site, Calendar(counters))
    if not counts:
        sys.exit("Nothing to load")
    if is_dry_run:
        print_largest_counters(counts)
        return
    if not site:
        print("Referrers are left out: --site is needed to tell them from your own pages")

    rows = find_increases(counters, counts)
    print(f"The nodes already have {len(counts) - len(rows):,} of {len(counts):,} daily counts")

    rejected = write_counts(counters, rows)
    if rejected:
        lines = [f"Rejected {total:,} daily counts: {reason}" for reason, total in rejected.items()]
        sys.exit("\n".join(lines))


# Reading the logs


def read_lines(paths: list[str]) -> Iterator[str]:
    """Yield the lines of plain or gzipped files, or of standard input if there are no files."""
    if not paths:
        for line in sys.stdin.buffer:
            yield line.decode(errors="replace")
        return

    paths_by_first_line: dict[bytes, str] = {}
    for path in paths:
        open_file = gzip.open if path.endswith(".gz") else open
        with open_file(path, "rb") as file:
            # Two files with the same first line are probably copies, which would count twice.
            first_line = file.readline()
            if first_line and first_line in paths_by_first_line:
                original = paths_by_first_line[first_line]
                sys.exit(f"{path} begins like {original}; give only one of them")
            paths_by_first_line[first_line] = path

            file.seek(0)
            for line in file:
                yield line.decode(errors="replace")


def count_views(lines: Iterable[str], site: str | None, calendar: Calendar) -> DailyCounts:
    """Add up a whole log in memory, and print what was found and what was skipped."""
    counts: DailyCounts = Counter()
    skipped: Counter[str] = Counter()
    views = 0
    views_without_user_agent = 0

    for line_number, line in enumerate(lines, start=1):
        if line_number % PROGRESS_LINES == 0:
            print(f"Read {line_number:,} lines", flush=True)

        try:
            view = parse_view(line, site)
            day = calendar.find_day(view.time)
        except Skipped as reason:
            skipped[str(reason)] += 1
            continue

        for name in view.names:
            counts[name, day] += 1
        views += 1
        if not view.has_user_agent:
            views_without_user_agent += 1

    print(f"Found {views:,} views")
    for reason, total in skipped.most_common():
        print(f"Skipped {total:,} lines: {reason}")
    if views_without_user_agent:
        print(
            f"{views_without_user_agent:,} views may be by robots: their lines have no user agent"
        )
    return counts


def parse_view(line: str, site: str | None) -> View:
    """Return the page view in a log line, or raise Skipped.

    Args:
        line: A line in Common or Combined Log Format.
        site: The site's own host name. Without it, the referrer is not counted.
    """
    fields = LOG_LINE.search(line)
    if not fields:
        raise Skipped("not in Common or Combined Log Format")

    method, url = parse_request_line(fields["request"])
    if method != "GET" or fields["status"] not in VIEW_STATUSES or not is_page(url):
        raise Skipped("images, scripts, feeds, downloads, API calls, redirects and errors")

    has_user_agent = fields["agent"] is not None
    if has_user_agent and ROBOT.search(fields["agent"]):
        raise Skipped("robots")

    time = parse_time(fields["time"])
    names = [page_counter_name(url)]

    referrer = host_of(fields["referrer"] or "")
    if site and referrer and referrer != site:
        names.append(daily_name("referrers", referrer))
    return View(time=time, names=names, has_user_agent=has_user_agent)


def parse_request_line(request_line: str) -> tuple[str, str]:
    """Return the method and the URL, without any fragment, of "GET /about#team HTTP/1.1"."""
    method, _, rest = request_line.partition(" ")
    url, _, _protocol = rest.partition(" ")
    url, _, _fragment = url.partition("#")
    return method, url.replace("\\x", "%")  # nginx logs a raw byte as \xC3 instead of %C3.


def parse_time(text: str) -> datetime:
    """Parse the timestamp of a log line, or raise Skipped."""
    try:
        return datetime.strptime(text, "%d/%b/%Y:%H:%M:%S %z")
    except ValueError:
        raise Skipped("the time is not like 31/Dec/2026:23:59:00 -0800") from None


def is_page(url: str) -> bool:
    """Return True for /blog/, /about.html and /@a.b, but not for /favicon.ico or /?feed=rss2."""
    path, _, _query = url.partition("?")
    is_feed = FEED.search(url) is not None
    is_asset = ASSET.search(path.lower()) is not None
    return path.startswith("/") and not is_feed and not is_asset


def host_of(url: str) -> str | None:
    """Return "example.com" for "https://www.example.com:8443/a", or None if there is no host."""
    match = HOST.match(url.lower())
    return match[1] if match else None


def page_counter_name(url: str) -> str:
    """Return "views/about@1d" for "/about?lang=en", or raise Skipped if the path is invalid."""
    encoded_path, _, _query = url.partition("?")
    path = unquote(encoded_path.removeprefix("/"))

    segments = path.split("/")
    if "." in segments or ".." in segments:
        raise Skipped("paths with . or .., which no browser sends")
    return daily_name("views", path)


def daily_name(prefix: str, text: str) -> str:
    """Return the name of a daily counter: "views/%40ann@1d" for "views" and "@ann/"."""
    escaped = NEEDS_ESCAPING.sub(lambda match: quote(match[0]), text)
    shortened = escaped.encode()[:MAX_TEXT_BYTES].decode(errors="ignore")
    return f"{prefix}/{shortened.rstrip('/')}@1d"


# Writing the counts


def print_largest_counters(counts: DailyCounts) -> None:
    """Print the counters with the highest totals over all days."""
    totals: Counter[str] = Counter()
    for (name, _day), count in counts.items():
        totals[name] += count

    for name, total in totals.most_common(DRY_RUN_COUNTERS):
        print(f"{total:12,} {name}")


def find_increases(counters: Counters, counts: DailyCounts) -> list[Row]:
    """Return a row for each daily count that is higher in the logs than on the nodes."""
    stored_counts: DailyCounts = Counter()
    for prefix in ("views/", "referrers/"):
        for row in counters.rows(prefix, window="1d", fresh=True):
            assert isinstance(row.at, datetime)
            stored_counts[row.name, row.at.date()] = row.amount

    rows = []
    for (name, day), count in sorted(counts.items()):
        if count > stored_counts[name, day]:
            rows.append(Row(name, day, count))
    return rows


def write_counts(counters: Counters, rows: list[Row]) -> Counter[str]:
    """Set the daily counts, and return the number of rejected rows for each reason."""
    rejected: Counter[str] = Counter()
    sent = 0
    for batch in batches(rows):
        receipt = counters.write_rows(batch, replace=True)
        for _row, reason in receipt.rejected:
            rejected[reason] += 1

        sent += len(batch)
        print(f"Sent {sent:,} of {len(rows):,} daily counts", flush=True)
    return rejected


if __name__ == "__main__":
    main()
