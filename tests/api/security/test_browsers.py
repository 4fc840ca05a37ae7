"""Host and Origin checks, and CORS."""

import socket

import pytest

pytestmark = pytest.mark.quick

SHOP = "https://shop.example"
FROM_SHOP = {"Origin": SHOP, "Sec-Fetch-Site": "cross-site"}  # headers that a browser sends


@pytest.mark.parametrize(
    "host, status",
    [
        ("localhost", 200),
        ("counter.localhost:8080", 200),
        ("ip6-localhost", 200),
        ("localhost.localdomain", 200),
        pytest.param(socket.gethostname(), 200, id="own-name"),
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
    """In a DNS rebinding attack, a web page reaches the node under the attacker's host name."""
    assert node.get("/count", headers={"Host": host}).status_code == status


def test_a_page_cannot_pose_as_a_peer(node):
    """Without --secret-file, a page could sign its messages."""
    assert node.post("/internal/sync", headers={"Host": "evil.example"}).status_code == 421


def test_allowed_and_advertised_host_names_are_accepted(start_node):
    node = start_node(allow_host=("counter.example",), advertise="box1.example:8080")
    for host in (
        "counter.example",
        "Counter.Example:80",
        "box1.example:8080",
        "localhost",
    ):
        assert node.get("/count", headers={"Host": host}).status_code == 200
    assert node.get("/count", headers={"Host": "other.example"}).status_code == 421


def test_wildcard_allows_any_host_name(start_node):
    node = start_node(allow_host=("*",))
    assert node.get("/count", headers={"Host": "other.example"}).status_code == 200


def test_public_node_accepts_any_host_unless_allow_host_is_set(start_node):
    unrestricted = start_node(host="0.0.0.0")
    restricted = start_node(host="0.0.0.0", allow_host=("box1.example",))
    headers = {"Host": "counter.example"}
    assert unrestricted.get("/count", headers=headers).status_code == 200
    assert restricted.get("/count", headers=headers).status_code == 421


@pytest.mark.parametrize(
    "headers, status",
    [
        ({}, 200),  # not a browser
        ({"Sec-Fetch-Site": "same-origin", "Origin": SHOP}, 200),
        ({"Sec-Fetch-Site": "same-site", "Origin": SHOP}, 403),
        (FROM_SHOP, 403),
        ({"Host": "localhost:80", "Origin": "http://localhost:80"}, 200),  # an old browser
        ({"Host": "localhost:80", "Origin": "http://localhost:81"}, 403),
        ({"Origin": "null"}, 403),
    ],
)
def test_cross_origin_writes_are_rejected(node, headers, status):
    for method, path in (("POST", "/increment"), ("POST", "/reset"), ("DELETE", "/count")):
        assert node.request(method, path, headers=headers).status_code == status
    assert node.get("/count", headers=headers).status_code == 200


@pytest.fixture
def cors_node(start_node):
    """A node that allows cross-origin requests from SHOP."""
    return start_node(cors_origin=(SHOP,))


def test_preflight_from_an_allowed_origin_permits_keyed_increments(cors_node):
    headers = cors_node.options("/increment", headers=FROM_SHOP).headers
    assert headers["Access-Control-Allow-Credentials"] == "true"  # which sendBeacon() needs
    assert headers["Access-Control-Allow-Origin"] == SHOP
    assert "POST" in headers["Access-Control-Allow-Methods"]
    allowed = headers["Access-Control-Allow-Headers"]
    assert "Idempotency-Key, Idempotency-TTL, Idempotency-Time" in allowed
    assert cors_node.count() == 0


def test_allowed_origin_can_read_responses_errors_and_streams(cors_node):
    for path in ("/increment", "/no-such-path"):
        response = cors_node.post(path, headers=FROM_SHOP)
        assert response.headers["Access-Control-Allow-Origin"] == SHOP
        assert response.headers["Vary"] == "Origin"
    with cors_node.get("/watch", headers=FROM_SHOP, stream=True) as stream:
        assert stream.headers["Access-Control-Allow-Origin"] == SHOP
    assert cors_node.count() == 1


def test_allowed_origin_can_read_the_headers_for_retries(cors_node):
    headers = cors_node.post("/increment", headers=FROM_SHOP).headers
    assert "Retry-After, Idempotent-Replayed" in headers["Access-Control-Expose-Headers"]


def test_allowed_origin_can_check_that_an_export_is_complete(cors_node):
    preflight = cors_node.options("/counts?format=csv", headers=FROM_SHOP)
    assert "Prefer" in preflight.headers["Access-Control-Allow-Headers"].split(", ")

    export = cors_node.get("/counts?format=csv", headers=FROM_SHOP | {"Prefer": "end=empty-line"})
    assert export.headers["Preference-Applied"] == "end=empty-line"
    assert "Preference-Applied" in export.headers["Access-Control-Expose-Headers"].split(", ")


def test_other_origins_cannot_write_or_read_responses(cors_node):
    headers = {"Origin": "https://other.example"}
    assert cors_node.post("/increment", headers=headers).status_code == 403
    assert "Access-Control-Allow-Origin" not in cors_node.get("/count", headers=headers).headers


def test_wildcard_origin_does_not_allow_credentials(start_node):
    node = start_node(cors_origin=("*",))
    headers = node.post("/increment", headers={"Origin": SHOP}).headers
    assert headers["Access-Control-Allow-Origin"] == SHOP
    assert "Access-Control-Allow-Credentials" not in headers


def test_wildcard_origin_does_not_echo_an_oversized_one(start_node):
    node = start_node(cors_origin=("*",))
    response = node.post("/increment", headers={"Origin": SHOP * 500})
    assert response.status_code == 403
    assert "Access-Control-Allow-Origin" not in response.headers
