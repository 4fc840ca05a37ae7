"""Token permissions and the token file."""

import pytest

from counter.config import parse_arguments
from counter.security.tokens import Tokens
from tests.helpers import run_node, wait_until, write_private

TOKENS = """
read  reader
write writer
write shop shop.
"""


@pytest.fixture
def token_file(tmp_path):
    write_private(tmp_path / "tokens", TOKENS)
    return tmp_path / "tokens"


@pytest.fixture
def node(start_node, token_file):
    return start_node(token_file=str(token_file))


def bearer_headers(token):
    return {"Authorization": f"Bearer {token}"}


@pytest.mark.parametrize(
    "token, read_status, write_status, shop_write_status",
    [
        ("writer", 200, 200, 200),
        ("shop", 403, 403, 200),
        ("reader", 200, 403, 403),
        ("other", 401, 401, 401),
        ("", 401, 401, 401),
    ],
)
def test_token_permissions_are_enforced(node, token, read_status, write_status, shop_write_status):
    headers = bearer_headers(token)
    for path in ("/count", "/peers?count=visits"):
        assert node.get(path, headers=headers).status_code == read_status
    assert node.post("/increment/visits", headers=headers).status_code == write_status
    assert node.post("/reset/visits", headers=headers).status_code == write_status
    assert node.delete("/count/visits", headers=headers).status_code == write_status
    assert node.post("/increment/shop.orders", headers=headers).status_code == shop_write_status
    batch = {"shop.orders": 1, "visits": 1}
    assert node.post("/increments", json=batch, headers=headers).status_code == write_status


@pytest.mark.parametrize("token, status", [("writer", 404), ("shop", 403), ("reader", 403)])
def test_forgetting_a_peer_requires_an_unrestricted_write_token(node, token, status):
    assert node.post("/peers/unknown/forget", headers=bearer_headers(token)).status_code == status


@pytest.mark.parametrize("options", [[], ["--insecure"]])
def test_tokens_and_seeds_require_peer_authentication(options, capsys):
    with pytest.raises(SystemExit, match="2"):
        parse_arguments(["--token-file=tokens", "--peers=box1:8080", *options])
    assert "--secret-file" in capsys.readouterr().err


def test_node_without_a_secret_rejects_peers(node):
    response = node.post("/internal/pull", headers=bearer_headers("writer"))
    assert response.status_code == 403
    assert "--secret-file" in response.json()["detail"]


def test_node_without_a_secret_ignores_the_peers_in_its_data_file(
    start_node, token_file, tmp_path
):
    data = str(tmp_path / "data")
    with run_node(data=data, peers=(start_node().address,)) as node:
        wait_until(node.list_active_peers)
    node = start_node(data=data, token_file=str(token_file))
    assert node.get("/peers", headers=bearer_headers("writer")).json()["peers"] == []


def test_missing_token_gets_a_challenge(node):
    response = node.get("/count")
    assert response.headers["WWW-Authenticate"] == 'Bearer realm="counter"'
    assert "Authorization: Bearer TOKEN" in response.json()["detail"]


def test_some_paths_need_no_token(node):
    for path in ("/healthz", "/readyz", "/openapi.json", "/"):
        assert node.get(path).status_code == 200
    assert node.options("/increment").status_code == 204


def test_metrics_require_a_token_only_for_counter_values(node):
    node.post("/increment/visits", headers=bearer_headers("writer"))
    assert "counter_increments_total 1\n" in node.get("/metrics").text
    assert "visits" not in node.get("/metrics").text
    assert "visits" in node.get("/metrics", headers=bearer_headers("reader")).text


@pytest.mark.parametrize("line, status", [("write writer", 401), ("read reader shop.", 403)])
def test_stream_ends_when_its_permission_is_revoked(node, token_file, line, status):
    with node.get("/watch", headers=bearer_headers("reader"), stream=True) as stream:
        lines = stream.iter_lines(chunk_size=1)
        assert next(lines).startswith(b"data: ")
        token_file.write_text(line)
        node.internals.credentials.reload()
        assert not any(lines)
    assert node.get("/count", headers=bearer_headers("reader")).status_code == status


def test_invalid_file_keeps_the_old_tokens(node, token_file):
    token_file.write_text("write")
    node.internals.credentials.reload()
    assert node.get("/count", headers=bearer_headers("reader")).status_code == 200


@pytest.mark.parametrize(
    "content, message",
    [
        ("", "has no tokens"),
        ("read a\nadmin b", "line 2: expected read, write or count"),
        ("read a views/@1d", "line 1: a read prefix covers all windows"),
        ("count a views/@1x", "line 1: @ is reserved"),
        ("# read a", "has no tokens"),
        ("write a shop. more", "line 1: expected"),
        ("read a,b", "line 1: a token must be 1 to 512"),
    ],
)
def test_invalid_line_is_reported(token_file, content, message):
    token_file.write_text(content)
    with pytest.raises(ValueError, match=message):
        Tokens(str(token_file)).read()


def test_file_that_other_users_can_read_is_rejected(token_file):
    token_file.chmod(0o640)
    with pytest.raises(ValueError, match="accessible to other users"):
        Tokens(str(token_file)).read()


def test_comment_starts_a_line_or_is_a_word_of_its_own(token_file):
    token_file.write_text("#read a\nread a #tag # a hashtag\nread a c#/\n")
    tokens = Tokens(str(token_file))
    tokens.read()
    assert tokens.find_grant({"authorization": "Bearer a"}).read == ("#tag", "c#/")
