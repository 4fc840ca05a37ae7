"""GET /: the dashboard for browsers, and an index for other clients."""

import re

from counter import __version__


def test_dashboard_has_a_strict_content_security_policy(node):
    """The policy allows only the page's own scripts and styles, by a nonce that never repeats."""
    earlier = node.get("/", headers={"Accept": "text/html"})
    response = node.get("/", headers={"Accept": "text/html"})

    [nonce] = set(re.findall(r'<(?:script|style)[^>]* nonce="(.+?)"', response.text))
    policy = f"default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}';"
    assert response.headers["Content-Security-Policy"].startswith(policy)
    assert nonce not in earlier.text


def test_dashboard_forbids_what_default_src_does_not_cover(node):
    policy = node.get("/", headers={"Accept": "text/html"}).headers["Content-Security-Policy"]
    for directive in "base-uri", "form-action", "frame-ancestors":
        assert f"{directive} 'none'" in policy.split("; ")


def test_dashboard_refers_to_no_other_site(node):
    page = node.get("/", headers={"Accept": "text/html"}).text
    assert not re.search(r"(src|href)=[\"']?(https?:)?//", page)


def test_root_is_a_short_index_outside_a_browser(node):
    index = node.get("/").json()
    assert index["version"] == __version__
    assert "POST /increment[/NAME]" in index["endpoints"]
