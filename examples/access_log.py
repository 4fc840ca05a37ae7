"""Load the page views in a web server's access log into daily counters, and report on it.

    pip install requests ./client
    python counter_server.py --time-zone America/Los_Angeles &
    python examples/access_log.py /blog/ < access.log

The log must be in Common or Combined Log Format. Each run counts it again. Images, scripts, feeds,
downloads, redirects and failed requests are not page views. Views that the node rejects, such as
those older than its --keep, are skipped and reported. For a compressed log, pipe in
`gzip -dc access.log.gz`. Set COUNTER_SERVERS to use nodes other than localhost:8080.
"""

import collections
import re
import sys
from datetime import datetime
from urllib.parse import unquote

from counter_client import Counters, Row, escape_name
from counter_client.values import batches

# 304 means that the browser showed the page from its cache.
REQUEST = re.compile(
    r'\[(?P<time>\d\d/\w{3}/\d{4}:[\d:]{8} [-+]\d{4})\] "GET (?P<url>/[^"\s]*)[^"]*" (200|304) '
)
FEED = re.compile(r"/(feed|rss|atom)/?(\?|$)|[?&](feed|flav|format)=(rss|atom)")
EXTENSION = re.compile(r"\.([a-z][a-z0-9]*)$")
PAGE_EXTENSIONS = {"html", "htm", "xhtml", "php", "asp", "aspx", "jsp"}


def is_page(url: str) -> bool:
    """Return True for /blog/, /about.html and /v1.2, but not for /favicon.ico or /?feed=rss2."""
    if FEED.search(url):
        return False
    extension = EXTENSION.search(url.partition("?")[0].lower())
    return extension is None or extension[1] in PAGE_EXTENSIONS


# The node decides which day a time belongs to. Every time zone starts its days on a quarter of an
# hour, so the views of a page within one quarter can be sent as one row.
views = collections.Counter()
for line in sys.stdin.buffer:
    request = REQUEST.search(line.decode(errors="replace"))
    if request and is_page(request["url"]):
        time = datetime.strptime(request["time"], "%d/%b/%Y:%H:%M:%S %z")
        quarter = time.replace(minute=time.minute // 15 * 15, second=0)
        path = unquote(request["url"].partition("?")[0])  # as a web framework would report it
        views[escape_name(f"views{path}") + "@1d", quarter] += 1
if not views:
    sys.exit("found no page views; if the log is compressed, pipe it through `gzip -dc`")

with Counters(deadline=60) as counters:  # a load that gives up halfway cannot be repeated
    skipped = collections.Counter()
    for batch in batches(Row(name, quarter, count) for (name, quarter), count in views.items()):
        for row, reason in counters.write_rows(batch).rejected:
            skipped[reason] += row.amount
    for reason, count in skipped.items():
        print(f"skipped {count} views: {reason}", file=sys.stderr)

    # The rows went to several nodes, and `fresh` waits until the reporting one has them all.
    everything = {"window": "1d", "last": "all", "fresh": "active"}
    print("Views per day")
    for start, count in counters.sum("views/", **everything).windows:
        if count:
            print(f"{count:8} {start:%Y-%m-%d}")
    print("Top ten")
    for name, count in counters.top("views/", limit=10, **everything):
        print(f"{count:8} {unquote(name.removeprefix('views').removesuffix('@1d'))}")
    section = sys.argv[1] if len(sys.argv) > 1 else "/"
    print("Section")
    print(f"{counters.sum(escape_name(f'views{section}'), **everything).total:8} {section}")
