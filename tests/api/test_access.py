"""Host and Origin checks, and CORS."""

import pytest

SHOP = "https://shop.example"


@pytest.mark.parametrize(
    "host, status",
    [
        ("localhost", 200),
        ("counter.localhost:8080", 200),
        ("ip6-localhost", 200),
        ("evil-localhost", 421),
        ("localhost.:8080", 200),
        ("127.0.0.1:80", 200),
        ("[::1]:8080", 200),
        ("", 200),
        ("evil.example", 421),
        ("localhost.evil.example", 421),
    ],
)
def test_loopback_node_accepts_only_local_host_names(node, host, status):
    """This prevents DNS rebinding."""
    assert node.get("/count", headers={"Host": host}).status_code == status


def test_configured_host_names_are_accepted(start_node):
    """Both --allow-host and --advertise add names."""
    node = start_node(allow_host=("counter.example",), advertise="box1.example:8080")
    for host in (
        "counter.example",
        "Counter.Example:80",
        "box1.example:8080",
        "localhost",
    ):
        assert node.get("/count", headers={"Host": host}).status_code == 200
    assert node.get("/count", headers={"Host": "other.example"}).status_code == 421
    node = start_node(allow_host=("*",))
    assert node.get("/count", headers={"Host": "other.example"}).status_code == 200


def test_public_node_accepts_any_host_by_default(start_node):
    headers = {"Host": "counter.example"}
    assert start_node(host="0.0.0.0").get("/count", headers=headers).status_code == 200
    node = start_node(host="0.0.0.0", allow_host=("box1.example",))
    assert node.get("/count", headers=headers).status_code == 421


@pytest.mark.parametrize(
    "headers, status",
    [
        ({}, 200),  # not a browser
        ({"Sec-Fetch-Site": "same-origin", "Origin": SHOP}, 200),
        ({"Sec-Fetch-Site": "none"}, 200),
        ({"Sec-Fetch-Site": "same-site"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
        ({"Host": "localhost:80", "Origin": "http://localhost:80"}, 200),  # an old browser
        ({"Host": "localhost:80", "Origin": "http://localhost:81"}, 403),
        ({"Origin": "null"}, 403),
    ],
)
def test_cross_origin_writes_are_rejected(node, headers, status):
    for method, path in (("POST", "/increment"), ("POST", "/reset"), ("DELETE", "/count")):
        assert node.request(method, path, headers=headers).status_code == status
    assert node.get("/count", headers=headers).status_code == 200


def test_allowed_origin_gets_cors_headers(start_node):
    """They are needed on preflights, errors and streams too."""
    node = start_node(cors_origin=(SHOP,))
    headers = {"Origin": SHOP, "Sec-Fetch-Site": "cross-site"}
    preflight = node.options("/increment", headers=headers).headers
    assert preflight["Access-Control-Allow-Origin"] == SHOP
    assert "POST" in preflight["Access-Control-Allow-Methods"]
    assert "Idempotency-Key" in preflight["Access-Control-Allow-Headers"]
    for path in ("/increment", "/wrong"):  # a page can also read errors
        response = node.post(path, headers=headers)
        assert response.headers["Access-Control-Allow-Origin"] == SHOP
        assert response.headers["Vary"] == "Origin"
    with node.get("/watch", headers=headers, stream=True) as stream:
        assert stream.headers["Access-Control-Allow-Origin"] == SHOP
    assert node.count() == 1
    other = {"Origin": "https://other.example"}
    assert node.post("/increment", headers=other).status_code == 403
    assert "Access-Control-Allow-Origin" not in node.get("/count", headers=other).headers


def test_wildcard_origin_does_not_allow_credentials(start_node):
    node = start_node(cors_origin=("*",))
    headers = node.post("/increment", headers={"Origin": SHOP}).headers
    assert headers["Access-Control-Allow-Origin"] == SHOP
    assert "Access-Control-Allow-Credentials" not in headers
