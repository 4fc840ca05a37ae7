"""What an operator sees when requests share an idempotency key."""


def send_across_a_partition(network, trio, amounts):
    """Send each amount to a different node under one key, and let the nodes converge."""
    network.partition(["h1:1"])
    for node, amount in zip(trio, amounts, strict=False):
        node.request(f"POST /increment/tokens?amount={amount}", key="answer-1")
    network.heal()
    network.wait_until(network.is_healthy)


def list_notices(node):
    return node.request("GET /peers").body["self"]["notices"]


def test_a_retry_is_counted_in_the_metrics_and_raises_no_alarm(network, trio, caplog):
    send_across_a_partition(network, trio, [5, 5])
    trio[2].request("POST /increment/tokens?amount=5", key="answer-1")

    assert [node.count("tokens") for node in trio] == [5, 5, 5]
    assert [node.app.monitor.key_reuse.replays for node in trio] == [0, 0, 1]
    assert [node.app.monitor.key_reuse.duplicates for node in trio] == [1, 1, 1]
    assert [list_notices(node) for node in trio] == [[], [], []]
    assert "key conflict" not in caplog.text


def test_a_revision_counts_too_and_is_reported(network, trio, caplog):
    send_across_a_partition(network, trio, [5, 200])

    assert [node.count("tokens") for node in trio] == [205, 205, 205]
    assert [node.app.monitor.key_reuse.conflicts for node in trio] == [1, 1, 1]
    [notice] = list_notices(trio[0])
    assert "different requests under one idempotency key" in notice
    assert "key conflict" in caplog.text
    for private in "tokens", "answer-1":
        assert private not in notice + caplog.text
