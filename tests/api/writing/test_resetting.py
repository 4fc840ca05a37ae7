"""POST /reset and DELETE /count."""

import pytest


def test_reset_sets_a_counter_to_0_or_to_another_value(node):
    node.post("/increment/visits?amount=5")
    assert node.post("/reset/visits?to=7").json()["count"] == 7
    assert node.post("/reset/visits", json={"to": -1}).json()["count"] == -1
    assert node.post("/reset/visits").json()["count"] == 0
    node.post("/increment/visits")
    assert node.delete("/count/visits").json()["count"] == 0


def test_full_node_can_reset_and_delete(start_node):
    node = start_node(max_counters=2, max_windows=2)
    node.post("/increments", json={"a": 1, "b": 1})
    assert node.post("/reset/a").ok
    assert node.delete("/count/b").ok
    assert node.post("/increments", json={"c": 1, "d": 1}).ok


@pytest.mark.parametrize(
    "method, path", [("DELETE", "/count/visits"), ("POST", "/reset/visits?to=5")]
)
def test_a_name_without_its_window_gets_a_hint(node, method, path):
    node.post("/increment/visits@1d")
    hint = node.request(method, path).json()["hint"]
    assert hint == "there is no counter visits; did you mean visits@1d?"


def test_deleting_a_counter_that_exists_beside_a_windowed_one_gets_no_hint(node):
    node.post("/increments", json={"visits": 1, "visits@1d": 1})
    assert "hint" not in node.delete("/count/visits").json()
