"""Load the page views, referrers and campaigns in a web server's access logs into daily counters.

    pip install requests ./client
    python examples/access_log.py --site blog.example /var/log/nginx/access.log*

If the logs have 70 views of /about on some day, and the nodes have 50, the count becomes 70. If the
nodes have 70 or more, the count is left alone. A second run therefore never counts a line twice.
For the same reason, two logs that each cover part of the same day must be loaded together.

A log may be in Common or Combined Log Format, or in Caddy's JSON format. Robots and names are
treated as in count_views.js. Visitors and #/ routes are not loaded, because a log has neither.
Set COUNTER_SERVERS and COUNTER_TOKEN as for the `counter` command.
"""

import argparse
import bisect
import gzip
import ipaddress
import json
import re
import sys
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import date, datetime, timezone
from urllib.parse import parse_qs, quote, unquote

from counter_client import CounterError, Counters, Row
from counter_client.values import batches

PROGRESS_LINES = 100_000
DRY_RUN_COUNTERS = 30
VIEW_STATUSES = (200, 304)  # 304 means that the browser showed the page from its cache.

# A line in Combined Log Format, or in Common Log Format, which lacks the last two fields.
QUOTED = r'(?:[^"\\]|\\.)*'
LOG_LINE = re.compile(
    r"(?:(?<!\S)(?P<address>\S+) \S+ \S+ )?"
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
    r"^(?!mozilla/|opera/|\[fb)|compatible;|https?:|\b(?!cubot)\w*bot\b|crawl|spider|headless"
    r"|lighthouse|google-|preview|monitor|uptime|pingdom|statuscake|synthetic|zgrab",
    re.ASCII | re.IGNORECASE,
)
HOST = re.compile(r"[a-z-]+://(?:www\.)?([\w.-]*\w)", re.ASCII)
NEEDS_ESCAPING = re.compile(r"[%@\x00-\x1f\x7f-\x9f\u2028\u2029]")
MAX_TEXT_BYTES = 240

DailyCounts = Counter[tuple[str, date]]  # The keys are (counter name, day).


@dataclass(frozen=True, kw_only=True)
class Site:
    """What the command line says about the site.

    Attributes:
        hosts: The site's own host names. Without any, referrers are not counted.
        page_parameters: The query parameters that name a page.
        ignored_networks: The addresses from which the owner visits.
    """

    hosts: Sequence[str] = ()
    page_parameters: Sequence[str] = ()
    ignored_networks: Sequence[ipaddress.IPv4Network | ipaddress.IPv6Network] = ()

    def ignores(self, address: str) -> bool:
        """Return whether a client's address is one of the owner's."""
        try:
            return any(ipaddress.ip_address(address) in each for each in self.ignored_networks)
        except ValueError:  # The log has a host name or a placeholder instead.
            return False


@dataclass(frozen=True, kw_only=True)
class Request:
    """A line of a log in any format. `agent` is None if the format has no user agent."""

    time: datetime
    address: str
    method: str
    url: str
    status: int
    referrer: str
    agent: str | None


@dataclass(frozen=True)
class View:
    """The counter names for a page view: the page's, and those of any referrer and campaign."""

    page: str
    sources: list[str]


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


class Reloads:
    """Recognizes reloads, which a log does not mark.

    A view is taken for a reload if the previous view on that day from the same address and user
    agent had the same page, referrer and campaign.
    """

    def __init__(self) -> None:
        self._previous_views: dict[tuple[date, str, str | None], View] = {}

    def observe(self, request: Request, view: View, day: date) -> bool:
        """Note a view, and return whether it only repeats a referrer or a campaign."""
        visitor = (day, request.address, request.agent)
        previous_view = self._previous_views.pop(visitor, None)
        if view.sources:  # Other views have nothing to repeat, and would only take up memory.
            self._previous_views[visitor] = view
        return view == previous_view


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )

    def add_list(option: str, metavar: str, help: str) -> None:
        parser.add_argument(
            option, action="extend", type=split_list, default=[], metavar=metavar, help=help
        )

    parser.add_argument("logs", nargs="*", help="plain or .gz files; by default, standard input")
    add_list("--site", "HOST,...", "your site's host names, which are not referrers")
    add_list("--query", "NAME,...", "the query parameters that name a page, as in data-query")
    add_list("--ignore", "ADDRESS,...", "leave out these IP addresses or networks")
    parser.add_argument("--dry-run", action="store_true", help="only list the largest counters")
    return parser.parse_args()


def split_list(text: str) -> list[str]:
    """Return ["a", "b"] for "a,b" or "a, b"."""
    return text.replace(",", " ").split()


def describe_site(arguments: argparse.Namespace) -> Site:
    """Return the site that the options describe, or exit if an address is invalid."""
    hosts = []
    for name in arguments.site:  # Each may be either a URL or a bare host name.
        if host := host_of(name) or host_of(f"https://{name}"):
            hosts.append(host)

    try:
        networks = [ipaddress.ip_network(text, strict=False) for text in arguments.ignore]
    except ValueError as error:
        sys.exit(f"--ignore takes addresses such as 192.0.2.7 or 2001:db8::/64: {error}")
    return Site(hosts=hosts, page_parameters=arguments.query, ignored_networks=networks)


def main() -> None:
    arguments = parse_arguments()
    site = describe_site(arguments)
    try:
        with Counters(deadline=120) as counters:
            load(counters, arguments.logs, site, is_dry_run=arguments.dry_run)
    except (CounterError, OSError, EOFError, zlib.error) as error:
        sys.exit(f"Stopped: {error}\nIt is safe to run this again.")


def load(counters: Counters, paths: list[str], site: Site, is_dry_run: bool = False) -> None:
    """Read all of the logs, and only then write the counts that the nodes lack."""
    counts = count_views(read_lines(paths), site, Calendar(counters))
    if not counts:
        sys.exit("Nothing to load")
    if is_dry_run:
        print_largest_counters(counts)
        return
    if not site.hosts:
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


def count_views(lines: Iterable[str], site: Site, calendar: Calendar) -> DailyCounts:
    """Add up a whole log in memory, and print what was found and what was skipped."""
    counts: DailyCounts = Counter()
    skipped: Counter[str] = Counter()
    reloads = Reloads()
    views = 0
    views_without_user_agent = 0

    for line_number, line in enumerate(lines, start=1):
        if line_number % PROGRESS_LINES == 0:
            print(f"Read {line_number:,} lines", flush=True)

        try:
            request = parse_line(line)
            view = find_view(request, site)
            day = calendar.find_day(request.time)
        except Skipped as reason:
            skipped[str(reason)] += 1
            continue

        counts[view.page, day] += 1
        is_reload = reloads.observe(request, view, day)
        if not is_reload:
            for name in view.sources:
                counts[name, day] += 1

        views += 1
        if request.agent is None:
            views_without_user_agent += 1

    print(f"Found {views:,} views")
    for reason, total in skipped.most_common():
        print(f"Skipped {total:,} lines: {reason}")
    if views_without_user_agent:
        print(
            f"{views_without_user_agent:,} views may be by robots: their lines have no user agent"
        )
    return counts


def parse_line(line: str) -> Request:
    """Return the request in a line of any supported format, or raise Skipped."""
    if line.startswith("{"):
        return parse_caddy_line(line)

    fields = LOG_LINE.search(line)
    if not fields:
        raise Skipped("not in Common or Combined Log Format, or in Caddy's JSON format")

    method, url = parse_request_line(fields["request"])
    return Request(
        time=parse_time(fields["time"]),
        address=fields["address"] or "",
        method=method,
        url=url,
        status=int(fields["status"]),
        referrer=fields["referrer"] or "",
        agent=fields["agent"],
    )


def parse_caddy_line(line: str) -> Request:
    """Return the request in a line of Caddy's JSON log, or raise Skipped."""
    try:
        entry = json.loads(line)
        request = entry["request"]
        headers = request["headers"]
        return Request(
            time=datetime.fromtimestamp(entry["ts"], timezone.utc),
            address=request.get("client_ip") or request.get("remote_ip", ""),
            method=request["method"],
            url=request["uri"],
            status=entry["status"],
            referrer=headers.get("Referer", [""])[0],
            agent=headers.get("User-Agent", [""])[0],
        )
    except (ValueError, LookupError, TypeError, OverflowError, OSError):
        raise Skipped("not a request in Caddy's JSON format with the default time_format") from None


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


# Naming the counters


def find_view(request: Request, site: Site) -> View:
    """Return the page view that a request stands for, or raise Skipped."""
    if request.method != "GET" or request.status not in VIEW_STATUSES or not is_page(request.url):
        raise Skipped("images, scripts, feeds, downloads, API calls, redirects and errors")
    if request.agent is not None and ROBOT.search(request.agent):
        raise Skipped("robots")
    if site.ignores(request.address):
        raise Skipped("addresses in --ignore")

    sources = []
    referrer = host_of(request.referrer)
    if site.hosts and referrer and referrer not in site.hosts:
        sources.append(daily_name("referrers", referrer))
    if campaign := query_parameter(request.url, "utm_campaign"):
        sources.append(daily_name("campaigns", campaign))
    return View(page=page_counter_name(request.url, site), sources=sources)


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


def query_parameter(url: str, key: str) -> str | None:
    """Return the first value of a parameter in a URL's query, or None."""
    _path, _, query = url.partition("?")
    values = parse_qs(query, keep_blank_values=True).get(key)
    return values[0] if values else None


def page_counter_name(url: str, site: Site) -> str:
    """Return "views/about@1d" for "/about?lang=en", or raise Skipped if the path is invalid."""
    encoded_path, _, _query = url.partition("?")
    path = unquote(encoded_path.removeprefix("/"))

    pairs = []
    for key in site.page_parameters:
        if value := query_parameter(url, key):
            pairs.append(f"{key}={value}")

    page = path.rstrip("/")
    if pairs:
        page += "?" + "&".join(sorted(pairs))
    return daily_name("views", page)


def daily_name(prefix: str, text: str) -> str:
    """Return the name of a daily counter: "views/%40ann@1d" for "views" and "@ann/".

    Raises:
        Skipped: A node would refuse the name.
    """
    escaped = NEEDS_ESCAPING.sub(lambda match: quote(match[0]), text)
    shortened = escaped.encode()[:MAX_TEXT_BYTES].decode(errors="ignore")

    segments = shortened.split("/")
    if "." in segments or ".." in segments:
        raise Skipped("paths or parameters with . or .., which a counter name cannot have")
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
    for prefix in ("views/", "referrers/", "campaigns/"):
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
