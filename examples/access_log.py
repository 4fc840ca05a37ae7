"""Load the page views in a web server's access log into daily counters, and report on it.

    pip install requests ./client
    python counter_server.py &
    python examples/access_log.py /blog/ < access.log

The log must be in Common or Combined Log Format, and less than 400 days old. Each run counts it
again. Images, scripts, feeds, downloads, redirects and failed requests are not page views. For a
compressed log, pipe in `gzip -dc access.log.gz`. Set COUNTER_SERVERS to use nodes other than
localhost:8080.
"""

import collections
import re
import sys
from datetime import datetime, timedelta
from urllib.parse import unquote

from counter_client import Counters, escape_name

DAILY = "@1d:400"  # one window per day, retained for 400 days
# 304 means that the browser showed the page from its cache.
REQUEST = re.compile(r'\[(?P<day>[^:\]]+):[^\]]+\] "GET (?P<url>/[^"\s]*)[^"]*" (200|304) ')
FEED = re.compile(r"/(feed|rss|atom)/?(\?|$)|[?&](feed|flav|format)=(rss|atom)")
EXTENSION = re.compile(r"\.([a-z][a-z0-9]*)$")
PAGE_EXTENSIONS = {"html", "htm", "xhtml", "php", "asp", "aspx", "jsp"}


def is_page(url: str) -> bool:
    """Return True for /blog/, /about.html and /v1.2, but not for /favicon.ico or /?feed=rss2."""
    if FEED.search(url):
        return False
    extension = EXTENSION.search(url.partition("?")[0].lower())
    return extension is None or extension[1] in PAGE_EXTENSIONS


views_by_day = collections.defaultdict(collections.Counter)
for line in sys.stdin.buffer:
    request = REQUEST.search(line.decode(errors="replace"))
    if request and is_page(request["url"]):
        day = datetime.strptime(request["day"], "%d/%b/%Y").date()  # in the server's time zone
        path = unquote(request["url"].partition("?")[0])  # as a web framework would report it
        views_by_day[day][escape_name(f"views{path}") + DAILY] += 1
if not views_by_day:
    sys.exit("found no page views; if the log is compressed, pipe it through `gzip -dc`")

with Counters() as counters:
    for day, views in views_by_day.items():
        counters.increment_many(views, at=day)

    period = {"start": min(views_by_day), "end": max(views_by_day) + timedelta(days=1)}
    print("Views per day")
    for start, count in counters.sum("views/", **period).windows:
        print(f"{count:8} {start:%Y-%m-%d}")
    print("Top ten")
    for name, count in counters.top("views/", limit=10, **period):
        print(f"{count:8} {unquote(name).removeprefix('views').removesuffix(DAILY)}")
    section = sys.argv[1] if len(sys.argv) > 1 else "/"
    print("Section")
    print(f"{counters.sum(escape_name(f'views{section}'), **period).total:8} {section}")
