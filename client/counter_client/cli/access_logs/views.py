"""Decides which requests in an access log are page views, and which counters each view increments.

A log also lists images, API calls, robots and vulnerability scans, which find_view() filters out
with the heuristics below. With --site, a view of /about?utm_campaign=spring from example.com gives:

    views/about@1d    referrers/example.com@1d    campaigns/spring@1d

The names must match those built by count_views.js, the script that counts views live in the
browser, so that imported days and live days end up in the same counters.
"""

import contextlib
import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import parse_qs, quote, unquote

from .formats import LogEntry, SkippedLine, parse_address, parse_line

VIEW_STATUSES = (200, 304)  # 304 means that the browser showed the page from its cache.
IGNORED = "addresses in --ignore"  # A reason for SkippedLine, which tally.py looks up.

FEED = re.compile(r"/(feed|rss|atom)/?(\?|$)|[?&](feed|flav|format)=(rss|atom)")
# API calls, and the resized images of Next.js and Astro, whose paths have no file extension.
API = re.compile(r"/(api|wp-json)/|.*/(_next/image|_image)/?$")
# Static files and downloads. The extensions are listed explicitly, because the path of a page can
# also contain a dot, as in /docs/os.path or /u/john.doe.
FILE = re.compile(
    r"""
    \.( css|m?js|map|json|xml|xsl|rss|atom|txt|webmanifest|wasm|axd | woff2?|ttf|otf|eot
      | ico|cur|png|jpe?g|jfif|jxl|gif|svg|webp|avif|heic|bmp|tiff? | pbf|mvt
      | mp[34d]|m4[asv]|m3u8|ts|vtt|webm|ogg|opus|aac|wav|flac|mov|avi|mkv|swf
      | pdf|docx?|xlsx?|pptx?|od[pst]|rtf|epub|tex|csv|ics
      | zip|tar|t?gz|bz2|xz|zst|7z|rar|iso|torrent | asc|sig
      | jar|pyc|whl|gem|deb|rpm|exe|dll|msi|dmg|pkg|apk|bin|sh
    )$
    """,
    re.VERBOSE,
)
# Exceptions to FILE and PROBE. Pages for tags, topics and users can have names that look like a
# script or a scanner's target, such as /tags/node.js, /tag/phpmyadmin/ and /@dan.js.
TOPIC = re.compile(
    r"(/(?!_|js/|static/|assets/)[\w-]+){0,2}/(tags?|tagged|topics?|category|categories|wiki)"
    r"/(?!\.|wp-)[^/]+(\.js|\.ts|\.map|/)|/@[^/]+\.js"
)
# Paths that vulnerability scanners try. The status code is not enough to filter them out, because a
# site that serves its application at every path responds to them with 200.
PROBE = re.compile(
    r"""
    ^/\. | /\.(env|git|svn|hg|aws|ssh|ds_store|htaccess|vscode)\b    # hidden files
    | ^/[^/]+\.(env|sql|bak|old|ini|ya?ml|log|pem)$                  # stray files
    | /(wp-admin|wp-includes|phpmyadmin|vendor/phpunit)/
    | /(wp-login|wp-config|xmlrpc|phpinfo)\.php
    """,
    re.VERBOSE,
)
ROUTER_DATA = re.compile(r"[?&]_rsc=")  # Next.js prefetches this for links that scroll into view.
REPEATED_SLASHES = re.compile("//+")
SCHEME = re.compile(r"[a-z][a-z\d+.-]*://", re.IGNORECASE)
# The host must be followed by the path or the query, since blog.example@a.example is a.example.
HTTP_URL = re.compile(
    r"https?://(?P<host>[\w.-]+)(?::\d*)?(?P<path_and_query>[/?].*|)", re.IGNORECASE | re.ASCII
)

# The next six constants must agree with count_views.js.
ROBOT = re.compile(
    r"^(?!mozilla/|opera/|\[fb)|compatible;|https?:|\b(?!cubot)\w*bot\b|crawl|spider|headless"
    r"|lighthouse|google-|preview|monitor|uptime|pingdom|statuscake|synthetic|zgrab"
    r"|mediapartners|favicon|gtmetrix|ptst/|site24x7|phantomjs|nikto",
    re.ASCII,  # Search in lower case, since re.IGNORECASE is much slower.
)
HOST = re.compile(r"[a-z-]+://(?:www\.)?([\w.-]*\w)", re.ASCII)
INDEX_FILE = re.compile(r"/index\.html?$")
NEEDS_ESCAPING = re.compile(r"[%@\x00-\x1f\x7f-\x9f\u2028\u2029]")
MAX_TEXT_BYTES = 240
SITE_MARKER = "site:"


@dataclass(frozen=True, kw_only=True)
class SiteOptions:
    """The command-line options that describe the site whose logs are being imported.

    Attributes:
        name: --data-site, which separates this site's counters from those of other sites.
        hosts: --site, the site's own host names. Without them, internal links cannot be told from
            external ones, so referrers are not counted.
        page_parameters: --query, the query parameters that identify a page, such as p in /?p=12.
        ignored_networks: --ignore, the addresses whose views are not counted, such as the owner's.
    """

    name: str = ""
    hosts: Sequence[str] = ()
    page_parameters: Sequence[str] = ()
    ignored_networks: Sequence[ipaddress.IPv4Network | ipaddress.IPv6Network] = ()

    @property
    def prefix(self) -> str:
        """The site's segment in names like views/site:docs/about@1d, or "" for an unnamed site."""
        return f"{SITE_MARKER}{escape(self.name).replace('/', '%2F')}/" if self.name else ""

    def ignores(self, address: str) -> bool:
        """Return whether a visitor's address is in one of the ignored networks."""
        parsed = parse_address(address)
        if parsed is None:
            return False
        # --ignore may name an IPv4 address as the log has it, such as ::ffff:192.0.2.7.
        spellings = [parsed, ipaddress.ip_address(address)]
        return any(each in network for each in spellings for network in self.ignored_networks)


class PageView(NamedTuple):
    """The counters that one view increments. `sources` are those of its referrer and campaign."""

    page: str
    sources: list[str]


def is_view(line: str, site: SiteOptions) -> bool:
    """Return whether a line of a log is a page view of the site, on any day."""
    try:
        request = parse_line(line)
        find_view(request, site)
    except SkippedLine:
        return False
    return not find_other_site(request, site)


def find_other_site(request: LogEntry, site: SiteOptions) -> str | None:
    """Return the virtual host of a request in a shared log, if that host is not in --site."""
    host = site_name(request.host) if request.host and site.hosts else None
    return None if host in site.hosts else host


def find_view(request: LogEntry, site: SiteOptions) -> PageView:
    """Return the page view that a request stands for, or raise SkippedLine."""
    if SCHEME.match(request.url):
        request = request._replace(url=strip_own_host(request.url, site))
    path = normalize_path(request.url)
    if request.method != "GET" or request.status not in VIEW_STATUSES or not is_page(request, path):
        raise SkippedLine("images, scripts, feeds, downloads, API calls, redirects and errors")
    if request.agent in ("", "-"):
        raise SkippedLine("no user agent; either robots, or the server does not log that header")
    if request.agent is not None and ROBOT.search(request.agent.lower()):
        raise SkippedLine("robots")
    if PROBE.search(path) and not TOPIC.fullmatch(path):
        raise SkippedLine("paths that scanners try, such as /.env")
    if request.is_prefetch or ROUTER_DATA.search(request.url):
        raise SkippedLine("prefetches")
    if site.ignored_networks and any(map(site.ignores, request.addresses)):
        raise SkippedLine(IGNORED)

    sources = []
    referrer = host_of(request.referrer)
    if site.hosts and referrer and referrer not in site.hosts:
        sources.append(daily_name("referrers", referrer, site))
    if campaign := query_parameter(request.url, "utm_campaign"):
        with contextlib.suppress(SkippedLine):  # Skip only an invalid campaign, not the view.
            sources.append(daily_name("campaigns", campaign, site))
    return PageView(page=page_counter_name(request.url, site), sources=sources)


def strip_own_host(url: str, site: SiteOptions) -> str:
    """Return "/about" for "http://www.blog.example/about", or raise SkippedLine for another site.

    Some shared hosts log every request with an absolute URL. But scanners that look for an open
    proxy request other sites' URLs, and many servers respond to those with 200 and their own page.
    """
    match = HTTP_URL.fullmatch(url)
    if not match or site_name(match["host"]) not in site.hosts:
        raise SkippedLine("absolute URLs whose host is not in --site; scanners send those too")
    return "/" + match["path_and_query"].removeprefix("/")


def is_page(request: LogEntry, path: str) -> bool:
    """Return True for /blog/, /about.html and /@a.b, but not for /favicon.ico or /?feed=rss2."""
    if not path.startswith("/") or API.match(path) or FEED.search(request.url):
        return False

    if request.content_type and "html" not in request.content_type:
        return False
    return FILE.search(path) is None or TOPIC.fullmatch(path) is not None


def normalize_path(url: str) -> str:
    """Return a URL's path in the form that the patterns expect: "/wp-json/" for "//WP-JSON/?a"."""
    return REPEATED_SLASHES.sub("/", unquote(path_of(url)).lower())


def path_of(url: str) -> str:
    """Return "/about" for "/about?lang=en"."""
    path, _, _query = url.partition("?")
    return path


def host_of(url: str) -> str | None:
    """Return "example.com" for "https://www.example.com:8443/a", or None if there is no host."""
    match = HOST.match(url.lower())
    return match[1] if match else None


def site_name(text: str) -> str:
    """Return "example.com" for either a URL or a host such as "www.example.com:443"."""
    return host_of(text) or host_of(f"https://{text}") or text


def query_parameter(url: str, key: str) -> str | None:
    """Return the first value of a parameter in a URL's query, or None."""
    _path, _, query = url.partition("?")
    values = parse_qs(query, keep_blank_values=True).get(key) if query else None
    return values[0] if values else None


def page_counter_name(url: str, site: SiteOptions) -> str:
    """Return "views/about@1d" for "/about?lang=en", or raise SkippedLine if the path is invalid."""
    encoded_path = INDEX_FILE.sub("/", path_of(url))
    path = unquote(encoded_path.removeprefix("/"))

    pairs = []
    for key in site.page_parameters:
        if value := query_parameter(url, key):
            pairs.append(f"{key}={value}")

    page = path.rstrip("/")
    if pairs:
        page += "?" + "&".join(sorted(pairs))
    return daily_name("views", page, site)


def daily_name(prefix: str, text: str, site: SiteOptions) -> str:
    """Return the name of a daily counter: "views/%40ann@1d" for "views" and "@ann/".

    Raises:
        SkippedLine: A node would refuse the name, or it belongs to another site.
    """
    max_bytes = MAX_TEXT_BYTES - len(site.prefix.encode())
    shortened = escape(text).encode()[:max_bytes].decode(errors="ignore")

    # On an unnamed site, a request for /site:docs/about would land in the counters of "docs".
    if not site.name and shortened.startswith(SITE_MARKER):
        raise SkippedLine(f"paths or parameters that begin with the reserved '{SITE_MARKER}'")

    segments = shortened.split("/")
    if "." in segments or ".." in segments:
        raise SkippedLine("paths or parameters with . or .., which a counter name cannot have")
    return f"{prefix}/{site.prefix}{shortened.rstrip('/')}@1d"


def escape(text: str) -> str:
    """Percent-encode the characters that a counter name cannot have."""
    return NEEDS_ESCAPING.sub(lambda match: quote(match[0]), text)
