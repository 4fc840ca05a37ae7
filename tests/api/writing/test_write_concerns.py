"""Writes that wait for other nodes or for the disk: ?acks and ?durable."""

from tests.helpers import HOUR, wait_until


def test_acks_waits_for_replication(cluster):
    for path, body in (("/increment/a", None), ("/increments", {"a": 1}), ("/reset/a", None)):
        response = cluster[0].post(f"{path}?acks=3", json=body)
        assert response.status_code == 200
        assert response.json()["acks"] == 3
        for node in cluster:
            assert node.get(f"/increments/{response.json()['id']}").ok


def test_too_few_acks_returns_202_and_still_counts(node):
    response = node.post("/increment?acks=2&timeout=0.1")
    assert response.status_code == 202
    assert response.json()["acks"] == 1
    assert node.count() == 1


def test_durable_requires_a_data_file(node):
    assert "requires a node with --data" in node.post("/increment?durable=true").json()["detail"]
    assert node.count() == 0


def test_a_durable_write_is_saved_while_it_waits_for_acks(start_node, tmp_path, monkeypatch):
    def wait_for_acks(*_arguments):
        wait_until(lambda: node.app.data_file.unsaved_writes == 0)
        return 2

    monkeypatch.setattr("counter.api.writing.write_concerns.wait_for_acks", wait_for_acks)
    monkeypatch.setattr("counter.disk.datafile.SAVE_INTERVAL_S", HOUR)
    node = start_node(data=str(tmp_path / "data"))
    assert node.post("/increment?acks=2&durable=true").status_code == 200
