"""Which log lines are views, and that `counter import-log` names them as count_views.js does."""

import json
from dataclasses import replace
from ipaddress import ip_network
from urllib.parse import unquote

import pytest
from counter_client.cli.access_logs.formats import SkippedLine, parse_line
from counter_client.cli.access_logs.views import SiteOptions, find_view
from log_lines import PERSON, caddy_line, log_line

from tests.helpers import PROGRAM, run_program

pytestmark = pytest.mark.quick

SCRIPT = PROGRAM.parent / "counter/api/count_views.js"
SITE = SiteOptions(hosts=["blog.example"], page_parameters=["p", "cat"])

PATHS = {
    "/": "",
    "/?utm_source=mail": "",
    "/?p=2&fbclid=a1&p=3": "?p=2",
    "/?p=&utm_campaign=": "",
    "/blog/?p=a+%40b&cat=%E9": "blog?cat=\ufffd&p=a %40b",
    "/page": "page",
    "/page/": "page",
    "/a//b.html": "a//b.html",
    "/index.html": "",
    "/docs/index.htm?p=2": "docs?p=2",
    "/myindex.html": "myindex.html",
    "/tags/node.js": "tags/node.js",
    "/tags/.net": "tags/.net",
    "/tag/phpmyadmin/": "tag/phpmyadmin",
    "/users/john.doe": "users/john.doe",
    "/docs/3.x": "docs/3.x",
    "/blog/asp.net": "blog/asp.net",
    "/forum/view.php": "forum/view.php",
    "/v1.2": "v1.2",
    "/@john.doe#about": "%40john.doe",
    "/@alice/": "%40alice",
    "/%C3%BCber%20uns/": "über uns",
    "/100%25/a+b&c/%40": "100%25/a+b&c/%40",
    "/100%": "100%25",
    "/caf%E9": "caf\ufffd",
    "/a%0Ab%C2%85": "a%0Ab%C2%85",
    "/a" + "%E8%AA%9E" * 100: "a" + "語" * 79,
    "/" + "a" * 239 + "/b": "a" * 239,
}
REFERRERS = {
    "https://www.Google.com/search?q=a": ["referrers/google.com@1d"],
    "http://news.example.:8080/": ["referrers/news.example@1d"],
    "android-app://com.slack/": ["referrers/com.slack@1d"],
    "https://shop.blog.example/": ["referrers/shop.blog.example@1d"],
    "https://blog.example/about": [],
    "http://www.blog.example/": [],
    "about:blank": [],
}
ROBOTS = [
    "",
    "check_http/v2.2 (monitoring-plugins 2.2)",
    "curl/8.5.0",
    "facebookexternalhit/1.1",
    "Mozilla/5.0 (compatible; Googlebot/2.1)",
    "Mozilla/5.0 (X11; Linux x86_64) HeadlessChrome/140.0",
    "Mozilla/5.0 (Macintosh) Safari/605.1.15 Applebot/0.1",
    "Mozilla/5.0 (X11; Linux x86_64) Chrome/140.0 StatusCake",
    "Mozilla/5.0 zgrab/0.x",
    "Mozilla/5.0 (KHTML, like Gecko, Mediapartners-Google) Chrome/140.0",
    "Mozilla/5.00 (Nikto/2.5.0)",
    *[f"{PERSON} {name}" for name in ("Google Favicon", "GTmetrix", "PTST/260101.1")],
    *[f"{PERSON} {name}" for name in ("Site24x7", "PhantomJS/2.1")],
]
# The path, referrer and user agent of a request to blog.example, and the counters that it adds to.
REQUESTS = {
    **{(path, "", PERSON): [f"views/{name}@1d"] for path, name in PATHS.items()},
    **{("/", url, PERSON): ["views/@1d", *names] for url, names in REFERRERS.items()},
    **{("/", "https://google.com/", robot): [] for robot in ROBOTS},
    ("/", "", "[FBAN/FB4A;FBAV/500.0.0.1.2;]"): ["views/@1d"],
    ("/?utm_campaign=50%+off%40", "", PERSON): ["views/@1d", "campaigns/50%25 off%40@1d"],
    ("/?utm_campaign=/", "", PERSON): ["views/@1d", "campaigns/@1d"],
}

RUN_SCRIPT = """
const [script, requests, site] = JSON.parse(require("fs").readFileSync(0, "utf8"));
console.log(JSON.stringify(requests.map(([path, referrer, userAgent]) => {
  const sent = [];
  const dataset = {server: "https://counter.example/", query: "p, cat", site};
  require("vm").runInNewContext(script, {
    location: new URL(`https://www.blog.example${path}`),
    document: {referrer, currentScript: {dataset, hasAttribute: () => false}},
    performance: {getEntriesByType: () => []},
    navigator: {userAgent},
    fetch: async url => sent.push(url.split("example/increment/")[1]),
    history: {pushState() {}, replaceState() {}},
    window: {}, addEventListener() {}, TextEncoder, URLSearchParams,
  });
  return sent;
})));
"""


def find_names(line, site=SITE):
    try:
        view = find_view(parse_line(line), site)
    except SkippedLine:
        return []
    return [view.page, *view.sources]


def run_script(requests, site=""):
    script = SCRIPT.read_text(encoding="utf-8")
    output = run_program("node", "-e", RUN_SCRIPT, input=json.dumps([script, requests, site]))
    return [[unquote(name) for name in sent] for sent in json.loads(output)]


@pytest.mark.parametrize("format_line", [log_line, caddy_line])
def test_loader_names_the_counters_in_the_table(format_line):
    assert {request: find_names(format_line(*request)) for request in REQUESTS} == REQUESTS


@pytest.mark.parametrize("format_line", [log_line, caddy_line])
def test_a_missing_user_agent_is_given_as_the_reason(format_line):
    with pytest.raises(SkippedLine, match="no user agent"):
        find_view(parse_line(format_line(agent="")), SITE)


@pytest.mark.parametrize("format_line", [log_line, caddy_line])
@pytest.mark.parametrize(
    "origin", ["http://blog.example", "https://www.blog.example:8443", "HTTP://WWW.Blog.Example."]
)
def test_an_absolute_url_of_the_site_counts_like_its_path(format_line, origin):
    for (path, *headers), names in REQUESTS.items():
        assert find_names(format_line(origin + path, *headers)) == names

    assert find_names(format_line(origin)) == ["views/@1d"]
    assert find_names(format_line(f"{origin}?p=2")) == ["views/?p=2@1d"]
    for path in "/a.css", "/.env", "/api/session", "/feed":
        assert find_names(format_line(origin + path)) == []


@pytest.mark.parametrize(
    "url, site",
    [
        ("http://blog.example/", SiteOptions()),
        ("http://other.example/", SITE),
        ("http://shop.blog.example/", SITE),
        ("http://blog.example.other.example/", SITE),
        ("http://blog.example@other.example/", SITE),
        ("http://blog.example:80@other.example/", SITE),
        ("http://other.example/?http://blog.example/", SITE),
        ("ftp://blog.example/", SITE),
        ("http://[::1/", SITE),
        ("http:///", SITE),
    ],
)
def test_any_other_absolute_url_is_skipped_with_its_own_reason(url, site):
    with pytest.raises(SkippedLine, match="absolute URLs whose host is not in --site"):
        find_view(parse_line(log_line(url)), site)


def test_script_names_the_counters_in_the_table():
    assert dict(zip(REQUESTS, run_script(list(REQUESTS)), strict=True)) == REQUESTS


@pytest.mark.parametrize("name, prefix", [("docs", "site:docs/"), ("ü/@a", "site:ü%2F%40a/")])
def test_script_and_loader_put_a_sites_name_in_the_same_place(name, prefix):
    by_loader = [find_names(log_line(*request), replace(SITE, name=name)) for request in REQUESTS]
    assert by_loader[0] == [f"views/{prefix}@1d"]
    assert run_script(list(REQUESTS), name) == by_loader


def test_node_accepts_the_counters_in_the_table(run, counter_node, connect, tmp_path):
    log = tmp_path / "access.log"
    log.write_text("".join(log_line(*request) for request in REQUESTS))
    run("import-log", log, "--site=blog.example", "--query=p,cat", "--servers", counter_node)
    counts = dict(connect(counter_node).counts(last=7))
    assert set(counts) == {name for names in REQUESTS.values() for name in names}


def test_script_names_the_routes_after_the_hash():
    routes = {
        "/#/": ["views/@1d"],
        "/#/docs/#top": ["views/#/docs@1d"],
        "/app/#!/@ann?token=1&p=2": ["views/app#/%40ann?p=2@1d"],
        "/#/?utm_campaign=spring": ["views/@1d", "campaigns/spring@1d"],
    }
    assert run_script([(url, "", PERSON) for url in routes]) == list(routes.values())


def test_only_pages_that_were_served_are_views():
    lines = [log_line(url) for url in ("/favicon.ico?2", "/?flav=rss20", "/blog/feed/")]
    lines += [log_line(url) for url in ("/api/session", "/a/../about", "/?p=a/../b")]
    lines += [log_line().replace(" 200 ", " 404 "), log_line().replace("GET", "HEAD"), "nonsense"]
    lines += ['{"msg": "serving initial configuration"}', caddy_line()[:50]]
    assert [line for line in lines if find_names(line)] == []
    common_log_format = log_line().partition(' "-"')[0]
    assert find_names(common_log_format) == ["views/about@1d"]


@pytest.mark.parametrize(
    "path",
    [
        "/.env",
        "/app/.git/config",
        "/%2eenv",
        "/wp-login.php",
        "/blog/wp-admin/",
        "/users/xmlrpc.php",
        "/backup.sql",
    ],
)
def test_a_scanner_is_no_visitor_although_the_site_serves_every_path(path):
    assert find_names(log_line(path)) == []


@pytest.mark.parametrize(
    "path",
    [
        "/app.apk",
        "/a.7z",
        "/files/Report.DOCX",
        "/f.woff2",
        "/img/@2x.png",
        "/tags/a.png",
        "/@a.png",
        "/scripts/users/list.js",
        "/uploads/users/17.avif",
        "//wp-json/",
    ],
)
def test_a_download_or_an_api_call_is_no_view(path):
    assert find_names(log_line(path)) == []


@pytest.mark.parametrize(
    "path",
    [
        "/_next/image?url=%2Fcat.png&w=640",
        "/docs/_image/?href=%2Fcat.png&w=640",
        "/WebResource.axd?d=1",
        "/tiles/3/4/2.pbf",
        "/cat.jxl",
        "/radio/17.aac",
    ],
)
def test_what_a_page_embeds_is_no_view(path):
    assert find_names(log_line(path)) == []


@pytest.mark.parametrize("format_line", [log_line, caddy_line])
@pytest.mark.parametrize(
    "page", ["docs/os.path", "blog/console.log", "people/john.doe", "news/123.ece", "index.html.en"]
)
def test_a_page_may_have_a_dot_in_its_name(format_line, page):
    assert find_names(format_line(f"/{page}")) == [f"views/{page}@1d"]


@pytest.mark.parametrize("page", ["tags/deno.ts", "wiki/Array.map", "@dan.js"])
def test_a_topic_or_a_user_may_be_named_like_a_script(page):
    assert len(find_names(log_line(f"/{page}"))) == 1


def test_a_prefetch_is_no_view():
    in_caddy = caddy_line(headers={"Sec-Purpose": ["prefetch;prerender"]})
    in_extra_field = log_line(extra='"-" "prefetch"')
    by_next_js = log_line("/about?_rsc=1x2y3")
    assert [find_names(line) for line in (in_caddy, in_extra_field, by_next_js)] == [[], [], []]


def test_a_script_is_no_page_but_a_page_may_be_named_like_one():
    assert find_names(log_line("/js/node.js")) == []
    assert find_names(log_line("/_next/static/tags/page-1a2b.js")) == []
    assert find_names(log_line("/blog/tag/vue.js")) == ["views/blog/tag/vue.js@1d"]


@pytest.mark.parametrize(
    "path, content_type, is_view",
    [
        ("/status", ["text/html; charset=utf-8"], True),
        ("/status", [], True),
        ("/status", ["application/json"], False),
        ("/assets/missing.js", ["text/html"], False),  # An application may be served at any path.
    ],
)
def test_a_logged_content_type_rules_out_what_is_not_html(path, content_type, is_view):
    assert bool(find_names(caddy_line(path, content_type=content_type))) == is_view


@pytest.mark.parametrize(
    "line, address",
    [
        (log_line(extra='"198.51.100.7"'), "198.51.100.7"),
        (log_line(extra='"2001:db8::7, 10.0.0.1"'), "2001:db8::7"),
        (log_line(extra='"blog.example" 0.002 "198.51.100.7"'), "198.51.100.7"),
        (log_line(extra='"-"'), "::1"),
        (caddy_line(headers={"X-Forwarded-For": ["198.51.100.7"]}), "198.51.100.7"),
    ],
)
def test_behind_a_proxy_the_visitor_is_the_first_forwarded_address(line, address):
    assert parse_line(line).addresses[0] == address


@pytest.mark.parametrize(
    "prefix, host",
    [
        ("a.example:443", "a.example:443"),
        ("a.example", "a.example"),
        ("192.0.2.1,", None),
        ("192.0.2.1", None),
        ("Nov 3 10:00:00 box nginx:", None),
    ],
)
def test_only_a_host_before_the_address_names_a_site(prefix, host):
    assert parse_line(f"{prefix} {log_line()}").host == host


@pytest.mark.parametrize("host", ["", "blog.example "])
def test_a_colored_prefix_hides_neither_the_host_nor_the_address(host):
    line = host + log_line()
    assert parse_line(f"\x1b[0;33;1mweb.1  | \x1b[0m{line}") == parse_line(line)


@pytest.mark.parametrize("ignored", ["192.0.2.7", "192.0.2.0/24"])
@pytest.mark.parametrize(
    "start, host",
    [
        ("::ffff:192.0.2.7 - -", None),
        ("::FFFF:c000:207 - -", None),
        ("192.0.2.7 - John Doe", None),
        ("192.0.2.7 - J. [the] - Doe", None),
        ("web-1 | blog.example:443 ::ffff:192.0.2.7 - John van Doe", "blog.example:443"),
    ],
)
def test_an_ignored_address_is_found_in_any_form(start, host, ignored):
    entry = parse_line(log_line().replace("::1 - -", start))
    assert entry.host == host
    with pytest.raises(SkippedLine, match="--ignore"):
        find_view(entry, SiteOptions(ignored_networks=[ip_network(ignored)]))


def test_an_address_may_be_ignored_as_the_log_spells_it():
    assert SiteOptions(ignored_networks=[ip_network("::ffff:192.0.2.7")]).ignores(
        "::ffff:192.0.2.7"
    )


@pytest.mark.parametrize(
    "line",
    [
        '{"a":' + "[" * 100_000,
        caddy_line().replace('"/about"', "[[[]]]"),
        caddy_line().replace('"blog.example"', '{"a": 1}'),
        caddy_line("/\ud800"),
    ],
    ids=["nested", "list as URL", "object as host", "surrogate"],
)
def test_json_of_another_shape_is_skipped(line):
    with pytest.raises(SkippedLine, match="Caddy's JSON"):
        parse_line(line)


def test_a_run_of_escaped_quotes_does_not_stall_the_parser():
    """In quadratic time, this line would take hours."""
    assert parse_line(log_line(extra=r"\"" * 500_000)).url == "/about"
