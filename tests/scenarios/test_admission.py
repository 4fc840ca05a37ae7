"""The queue for large writes, in virtual time. tests/api/writing/test_overload.py uses sockets."""

from collections import Counter

import pytest

from counter.node.access import Grant
from counter.node.admission import LONG_WAIT_S, MIN_WAIT_S, SLOTS

pytestmark = pytest.mark.usefixtures("race_detector")

BATCH = {f"counter-{number}": 1 for number in range(100)}
EVENTS = {"events": [{"idempotency_key": "k", "amounts": BATCH}]}
BODIES = {"/increments": BATCH, "/events": EVENTS}


@pytest.fixture
def node(trio):
    return trio[0]


@pytest.fixture(params=BODIES)
def path(request):
    return request.param


def occupy_slots(node, seconds):
    """Take every slot for a while, as slow writes would."""

    def hold():
        with node.app.admission.slot(Grant(), "/increments", 0, lambda: False):
            node.network.sleep(seconds)

    for _ in range(SLOTS):
        node.network.spawn(node, hold)
    node.network.run(0.001)


def send(node, target):
    """Start a large write, and return the list to which its reply will be added."""
    replies = []
    body = BODIES[target.partition("?")[0]]
    node.network.spawn(node, lambda: replies.append(node.handle(f"POST {target}", body)))
    node.network.run(0.001)
    return replies


def slow_down_writes(node, seconds):
    """Make each write take virtual time, and return a list of the writes in the order they ran."""
    apply, writes = node.store.apply, []

    def apply_slowly(write, *, now):
        writes.append(write)
        node.network.sleep(seconds)
        return apply(write, now=now)

    node.store.apply = apply_slowly
    return writes


@pytest.mark.parametrize("query", ["", "?acks=2", "?acks=1&timeout=0"])
def test_a_write_without_a_timeout_waits_for_as_long_as_it_takes(network, node, path, query):
    occupy_slots(node, 100)
    replies = send(node, path + query)
    network.run(99)
    assert (replies, node.app.admission.count_waiting()) == ([], 1)
    network.run(2)
    assert [reply.status for reply in replies] == [200]


@pytest.mark.parametrize("timeout, wait_s", [(0.001, MIN_WAIT_S), (1, MIN_WAIT_S), (7, 3.5)])
def test_a_write_is_shed_after_half_of_its_timeout(network, node, path, timeout, wait_s):
    occupy_slots(node, 10)
    replies = send(node, f"{path}?acks=1&timeout={timeout}")
    network.run(wait_s - 0.01)
    assert not replies
    network.run(0.02)
    [reply] = replies
    assert (reply.status, reply.problem, reply.headers["Retry-After"]) == (503, "overloaded", "1")

    network.run(10)
    assert node.count("counter-0") == 0
    assert (node.app.admission.count_waiting(), node.app.admission.shed_count) == (0, 1)


def test_only_a_few_writes_run_at_once_in_their_order_of_arrival(network, node):
    writes = slow_down_writes(node, 1)
    for amount in range(1, 11):
        body = dict.fromkeys(BATCH, amount)
        network.spawn(node, lambda body=body: node.handle("POST /increments", body))
    network.run(0.5)
    assert len(writes) == SLOTS
    network.run(5)
    assert [write.entries[0].amount for write in writes] == list(range(1, 11))


def test_writes_with_and_without_a_timeout_do_not_starve_each_other(network, node):
    slow_down_writes(node, 0.1)
    statuses = Counter()

    def flood(query):
        while True:
            statuses[query, node.handle(f"POST /increments{query}", BATCH).status] += 1

    timed = "?acks=1&timeout=1"
    for query in [""] * 100 + [timed] * 3:
        network.spawn(node, lambda query=query: flood(query))
    network.run(5)
    assert set(statuses) == {("", 200), (timed, 200)}

    for _ in range(100):
        network.spawn(node, lambda: flood(timed))
    network.run(2)
    statuses.clear()
    network.run(2)
    assert set(statuses) == {("", 200), (timed, 200), (timed, 503)}


def test_a_flood_with_long_timeouts_does_not_lock_out_a_shorter_one(network, node):
    slow_down_writes(node, 0.1)
    for number in range(100):
        send(node, f"/increments?acks=1&timeout=59.{number:02}")
    replies = send(node, "/increments?acks=1&timeout=1")
    network.run(1)
    assert [reply.status for reply in replies] == [200]


@pytest.mark.parametrize("flooded, other", [list(BODIES), list(reversed(BODIES))])
def test_a_flood_on_one_route_does_not_lock_out_the_other(network, node, flooded, other):
    """For example, consumers drain a backlog of events while buffers send page views."""
    slow_down_writes(node, 0.1)
    for _ in range(100):
        send(node, f"{flooded}?acks=1&timeout=1")
    replies = send(node, f"{other}?acks=1&timeout=1")
    network.run(1)
    assert [reply.status for reply in replies] == [200]


def test_callers_and_timeouts_take_turns(network, node):
    flood = Grant(write=("flood/",)), "/events", 10
    patient = Grant(write=("flood/",)), "/events", 0
    other = Grant(write=("other/",)), "/events", 10
    order = []

    def write(flow):
        with node.app.admission.slot(*flow, lambda: False):
            order.append(flow)
            network.sleep(0.1)

    occupy_slots(node, 0.5)
    for flow in [flood] * 4 + [patient] * 2 + [other] * 2:
        network.spawn(node, lambda flow=flow: write(flow))
        network.run(0.001)
    network.run(1)
    assert order == [flood, patient, other, flood, patient, other, flood, flood]


def test_other_requests_and_peers_do_not_queue(network, trio, node):
    occupy_slots(node, 1e6)
    assert node.request("POST /increments", {"a": 1}).status == 200
    assert node.request("POST /increments?strict=true", BATCH).status == 200
    assert trio[1].request("POST /increments?acks=3", BATCH).status == 200
    assert node.request("GET /count/counter-0?fresh=true").body["count"] == 2
    assert node.request("GET /readyz").status == 200


@pytest.mark.parametrize(
    "target", ["/increments?acks=3", "/events?acks=3", "/increments?strict=true"]
)
def test_a_write_holds_no_slot_while_it_waits_for_a_peer(network, node, target):
    network.partition(["h1:1"])
    waiting = [send(node, target) for _ in range(SLOTS)]
    assert send(node, "/increments")[0].status == 200
    assert not any(waiting)


def test_a_write_holds_no_slot_while_it_waits_for_the_disk(network, disks, node, path):
    node.app.data_file.request_save = lambda: None
    node.app.data_file.wait_until_saved = lambda _id, timeout_s: bool(network.sleep(timeout_s))
    waiting = [send(node, f"{path}?durable=true") for _ in range(SLOTS)]
    assert send(node, "/increments")[0].status == 200
    assert not any(waiting)


def test_a_write_holds_no_slot_while_its_node_is_joining(network, path):
    node = network.start("h1:1", ["h2:1"])
    waiting = [send(node, path) for _ in range(SLOTS + 1)]
    assert (any(waiting), node.app.admission.count_waiting()) == (False, 0)


def test_a_stopping_node_rejects_its_queue(network, node, path):
    occupy_slots(node, 100)
    waiting = [send(node, path) for _ in range(10)]
    node.store.close(None)
    network.run(LONG_WAIT_S)
    assert [reply.problem for [reply] in waiting] == ["stopping"] * 10
    assert node.app.admission.shed_count == 0


def test_an_invalid_write_frees_its_slot(node, path):
    for _ in range(SLOTS + 1):
        assert node.request(f"POST {path}", list(BATCH)).status == 400
