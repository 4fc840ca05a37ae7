"""POST /reset and DELETE /count."""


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
