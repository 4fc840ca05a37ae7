"""--access-log."""

from tests.helpers import connect


def list_requests(caplog):
    """Return the lines of the access log, without their durations."""
    return [line.partition(" ms=")[0] for line in caplog.messages if line.startswith("request:")]


def test_requests_are_not_logged_by_default(node, caplog):
    node.post("/increment")
    assert list_requests(caplog) == []


def test_request_is_logged_without_its_query_or_token(start_node, caplog):
    node = start_node(access_log=True)
    node.post("/increment/a@1d:unique?member=alice", headers={"Authorization": "Bearer 9f86d0"})
    line = "request: client=127.0.0.1 method=POST path=/increment/a@1d:unique status=200"
    assert line in list_requests(caplog)


def test_path_cannot_forge_a_line_or_a_field(start_node, caplog):
    with connect(start_node(access_log=True)) as client:
        client.sendall(b'GET /%0A\x85"\xa0status=200 HTTP/1.0\r\n\r\n')
        assert client.recv(99)
    assert list_requests(caplog)[-1].endswith(" path=/%0A%85%22%A0status%3D200 status=404")


def test_only_refused_requests_of_peers_are_logged(start_node, caplog):
    node = start_node(access_log=True)
    assert start_node(peers=[node.address]).post("/increment?acks=2").status_code == 200
    node.post("/internal/sync")
    [line] = [line for line in list_requests(caplog) if "/internal/" in line]
    assert line.endswith("status=403")
