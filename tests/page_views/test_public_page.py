"""count_views.js, and the example page that loads it, in Chromium and in Firefox."""

import contextlib
import re
import subprocess

import pytest

from counter.errors import Reason, Rejected
from tests.helpers import require_program, start_browser, start_firefox, wait_until, write_private
from tests.page_views.website import PAGE, PERSON, SCRIPT, serve_site

TOKENS = re.search(r"printf '(.*)'", PAGE)[1].replace(r"\n", "\n")
TOKENS += "count - visitors/@1d:unique\nread owner\n"


@pytest.fixture
def site(start_node, tmp_path):
    with serve_site() as site:
        tokens = write_private(tmp_path / "tokens", TOKENS)
        site.node = start_node(token_file=tokens, cors_origin=(site.url,))
        yield site


@pytest.fixture(scope="module", params=[start_browser, start_firefox], ids=["chromium", "firefox"])
def browser(request):
    with request.param() as browser:
        yield browser


@pytest.fixture
def visit(browser, site):
    """A function that opens a path of the site."""
    yield lambda path: browser.get(site.url + path)
    browser.get("about:blank")


@contextlib.contextmanager
def open_without_driver(url, profile):
    """Open a URL in a Chromium that, unlike a driven one, prerenders pages."""
    chromium = require_program("chromium", "chromium-browser")
    flags = ["--headless", "--no-sandbox", "--no-proxy-server", "--remote-debugging-port=0"]
    flags += [f"--user-agent={PERSON}", "--disable-blink-features=AutomationControlled"]
    with subprocess.Popen([chromium, *flags, f"--user-data-dir={profile}", url]) as process:
        try:
            yield
        finally:
            process.terminate()


def test_anyone_may_load_and_cache_the_script(site):
    response = site.node.get("/count_views.js?v=2")
    assert response.text == SCRIPT
    assert response.headers["Cache-Control"] == "public, max-age=86400"


@pytest.mark.heavy
@pytest.mark.parametrize("attributes", ["defer", "async", "type=module"])
def test_views_go_to_the_node_that_served_the_script(site, visit, attributes):
    site.add_page("/", "", attributes)
    visit("/")
    assert wait_until(site.list_views) == {"views/": 1}


@pytest.mark.heavy
@pytest.mark.parametrize(
    "header",
    [
        "Referrer-Policy: same-origin",  # the default of Django
        "Referrer-Policy: no-referrer",  # the default of Helmet
        "Cross-Origin-Embedder-Policy: require-corp",
        "Content-Security-Policy: script-src 'unsafe-inline' NODE; connect-src NODE",
    ],
)
def test_a_site_with_security_headers_counts_its_views(site, visit, header):
    name, value = header.replace("NODE", site.node.url).split(": ")
    site.headers[name] = value
    site.add_page("/", "")
    visit("/")
    assert wait_until(site.list_views) == {"views/": 1}


@pytest.mark.heavy
def test_a_route_counts_although_the_visitor_leaves_at_once(browser, site, visit):
    site.add_page("/", "")
    visit("/")
    browser.execute_script("history.pushState(null, '', '/last'); location = 'about:blank'")
    wait_until(lambda: site.list_views() == {"views/": 1, "views/last": 1})


@pytest.mark.heavy
def test_a_copy_on_the_site_sends_to_its_data_server(site, visit):
    site.pages["/"] = f'<script src="/count_views.js" data-server="{site.node.url}/"></script>'
    visit("/")
    assert wait_until(site.list_views) == {"views/": 1}


SPY = "<script>sent = []; fetch = async url => sent.push(url)</script>"
LEAVE_AND_LIST_SENT = "dispatchEvent(new Event('pagehide')); return sent"


@pytest.mark.heavy
def test_an_inline_copy_without_a_server_sends_nothing_and_says_so(browser, site, visit):
    log_errors = "<script>errors = []; console.error = text => errors.push(text)</script>"
    site.pages["/"] = f"{SPY}{log_errors}<script>{SCRIPT}</script>"
    visit("/")
    assert browser.execute_script("return sent") == []
    assert "set data-server" in browser.execute_script("return errors[0]")


@pytest.mark.heavy
@pytest.mark.parametrize("setup", ["", "delete window.navigation"], ids=["new", "old browser"])
def test_a_router_that_runs_the_script_again_counts_each_page_once(browser, site, visit, setup):
    site.add_page("/", f"{SPY}<nav id=navigation></nav><script>{setup}</script>")
    visit("/")
    for path in "/a", "/b":
        browser.execute_script(f"history.pushState(null, '', '{path}'); {SCRIPT}")
    assert len(browser.execute_script(LEAVE_AND_LIST_SENT)) == 3


@pytest.mark.heavy
def test_a_route_that_redirects_counts_only_its_target(browser, site, visit):
    site.add_page("/", SPY)
    visit("/")
    browser.execute_script("history.pushState(0, '', '/old'); history.replaceState(0, '', '/new')")
    _home, target = browser.execute_script(LEAVE_AND_LIST_SENT)
    assert "new" in target


@pytest.mark.heavy
def test_a_router_that_has_saved_push_state_is_followed(browser, site, visit):
    site.add_page("/", "<script>saved = history.pushState.bind(history)</script>")
    visit("/")
    browser.execute_script("saved(null, '', '/a')")
    wait_until(lambda: site.list_views() == {"views/": 1, "views/a": 1})


@pytest.mark.heavy
def test_page_counts_and_shows_its_views_without_a_token(browser, visit):
    for views in "12":
        visit("/")
        wait_until(lambda views=views: browser.find_element("id", "views").text == views)


@pytest.mark.heavy
def test_page_reopens_a_stream_that_the_browser_has_given_up(browser, site, visit, monkeypatch):
    """After an error status, such as a proxy's 502 during a restart, a browser does not retry."""
    refusals = []

    def refuse(*_):
        refusals.append(Rejected(Reason.CONNECTIONS_FULL, "no streams are left"))
        raise refusals[-1]

    hurry = "<script>const later = setTimeout; setTimeout = (f, ms) => later(f, ms / 100)</script>"
    site.pages["/"] = hurry + PAGE.replace("http://localhost:8080", site.node.url)
    with monkeypatch.context() as patch:
        patch.setattr("counter.api.long_requests.admit", refuse)
        visit("/")
        wait_until(lambda: len(refusals) >= 2)

    for views in "23":
        site.node.post("/increment/views/@1d")
        wait_until(lambda views=views: browser.find_element("id", "views").text == views)


@pytest.mark.heavy
def test_routes_count_as_views_but_the_referrer_and_the_visitor_count_once(browser, site, visit):
    referrer = "Object.defineProperty(document, 'referrer', {value: 'https://www.bing.com/'})"
    site.add_page("/app", f"<script>{referrer}</script>", attributes="data-visitors")
    site.add_page("/plain", "")
    visit("/plain")
    assert browser.execute_script("return localStorage.length") == 0

    visit("/app")
    browser.execute_script("""
        history.pushState(null, "", "/docs");
        history.replaceState(null, "", "/docs/?tab=2#top");
        history.back();
    """)
    views = {"views/plain": 1, "views/app": 2, "views/docs": 1}
    wait_until(lambda: site.list_views() == views)
    wait_until(lambda: site.list_counts("referrers/") == {"referrers/bing.com": 1})
    wait_until(lambda: site.list_counts("visitors/") == {"visitors/all": 1})


@pytest.mark.heavy
def test_reload_is_a_view_but_no_new_referral(browser, site, visit):
    site.add_page(
        "/?utm_campaign=spring",
        """<script>
        Object.defineProperty(document, "referrer", {value: "https://bing.com/"});
        </script>""",
    )
    visit("/?utm_campaign=spring")
    browser.refresh()
    browser.execute_script("location.hash = '/docs'")
    counts = {"views/": 2, "views/#/docs": 1, "referrers/bing.com": 1, "campaigns/spring": 1}
    wait_until(lambda: site.list_counts("") == counts)


@pytest.mark.heavy
def test_owner_can_leave_out_their_visits(browser, site, visit):
    visit("/before")
    browser.execute_script('localStorage.counterIgnore = "true"')
    visit("/ignored")
    browser.execute_script("delete localStorage.counterIgnore")
    visit("/after")
    wait_until(lambda: site.list_views() == {"views/before": 1, "views/after": 1})


@pytest.mark.heavy
def test_script_leaves_the_variables_of_the_page_alone(site, visit):
    site.add_page("/", "<script>const path = 1, name = 2; let count, server</script>")
    visit("/")
    wait_until(lambda: site.list_views() == {"views/": 1})


@pytest.mark.heavy
def test_automated_browsers_are_not_counted(site, visit):
    visit("/automated")
    visit("/person")
    assert wait_until(site.list_views) == {"views/person": 1}


@pytest.mark.heavy
def test_page_counts_when_it_is_shown_rather_than_when_it_is_loaded(site, tmp_path):
    """The list prerenders two pages and opens one of them, which goes back to the list."""
    rules = '{"prerender": [{"urls": ["/opened", "/unopened"]}]}'
    announce = "<script>onload = () => fetch('/ran')</script>"
    site.add_page(
        "/list",
        f"""<script type="speculationrules">{rules}</script>
        <script>const timer = setInterval(async () => {{
          if (await (await fetch("/next")).text() !== "go") return;
          clearInterval(timer);
          location = "/opened";
        }}, 100)</script>""",
    )
    go_back = "<script>document.onprerenderingchange = () => setTimeout(() => history.back(), 500)"
    site.add_page("/opened", f"{announce}{go_back}</script>")
    site.add_page("/unopened", announce)

    with open_without_driver(f"{site.url}/list", tmp_path / "profile"):
        wait_until(lambda: site.requested.count("/ran") == 2)
        assert wait_until(site.list_views) == {"views/list": 1}
        site.pages["/next"] = "go"
        wait_until(lambda: site.list_views() == {"views/list": 2, "views/opened": 1})
    assert site.requested.count("/list") == 1
