"""Rules of the cluster that need several nodes."""

from counter.cluster import exchange
from counter.cluster.messages import MAX_BODY_BYTES, Member, Message
from tests.simulation.network import PLACES, Network, start_cluster

STRANGER = "99999999-0000-8000"


def test_orderly_restarts_leave_few_histories():
    """A node that stops hands its replica over, and a node that joins continues it."""
    network = start_cluster(5)
    for _ in range(10):
        for place in PLACES:
            node = network.nodes[place]
            node.increment()
            node.stop()
            assert network.run(6, lambda node=node: not node.alive) < 3
            network.start(place, PLACES)
            assert network.run(9, network.is_well) < 3
    counter = network.alive()[0].counter
    assert counter.value("a", 0) == 30
    assert len(counter.contents()) <= 6  # some of them are spare


def test_a_peer_confirms_increments_that_it_has_from_another_node():
    network = start_cluster(7)
    counting, other, killed = PLACES
    sender = network.nodes[counting]
    sender.increment()
    network.run(3)
    network.kill(killed)
    network.start(killed, [other])
    assert network.run(9, network.is_well) < 9
    network.run(3)
    for peer in sender.members.active():
        assert peer.confirmed[sender.counter.replica] == 1


def test_a_seed_may_be_a_name_of_several_nodes_or_a_load_balancer():
    network = Network(6)
    places = [*PLACES, "h4:1"]
    network.names["all:1"] = places
    network.balancers["balancer:1"] = places
    for place in PLACES:
        network.start(place, ["all:1"])
        network.run(0.3)
    network.start("h4:1", ["balancer:1"])
    assert network.run(15, network.is_well) < 15


def test_a_liar_makes_a_node_renew_its_id_at_most_once_a_minute():
    network = Network(13)
    node = network.start("h1:1")
    ids = set()
    for expected_renewals in (1, 1, 2):
        node.increment()
        node.gossip._exchange.find_missing({node.counter.replica: 99})
        ids.add(node.members.own.id)
        assert len(ids) == expected_renewals
        network.run(40)


def test_long_names_and_keys_fit_into_the_messages():
    """Otherwise no node could join any more.  JSON has two bytes for a quotation mark."""
    network = Network(14)
    node = network.start("h1:1")
    network.run(1)
    name = '"' * 250
    for number in range(1600):
        node.counter.increment_many({f"{number}{name}": 1}, node.now(), f"{number:0250}")
    network.start("h2:1", ["h1:1"])
    assert network.run(9, network.is_well) < 9
    assert network.largest < MAX_BODY_BYTES


def test_a_ready_node_learns_no_clocks_from_others():
    """One wrong message would remove all windows for ever."""
    network = Network(15)
    node = network.start("h1:1")
    network.run(1)
    clocks = {f"h{number}:1": (9e9, 0.0) for number in range(5)}
    answer = Message(Member(STRANGER, "h9:1"), network.true_time(), clocks)
    node.gossip._exchange.record_clocks(answer, "h9:1", network.now)
    assert node.now() == network.true_time()


def test_a_sender_without_an_address_is_no_member():
    """Nobody could notice its end, so new nodes would wait for it for ever."""
    network = Network(16)
    node = network.start("h1:1")
    own_id = node.members.own.id
    request = Message(Member(STRANGER, ""), network.true_time(), to=own_id)
    nonce = node.gossip.answer(request).nonce
    assert not node.gossip.answer(request._replace(nonce=nonce)).refused
    assert node.members.known() == []


def test_a_node_may_get_another_name_while_the_old_one_still_leads_to_it():
    network = start_cluster(17)
    network.kill("h3:1")
    network.balancers["h3:1"] = ["new:1"]
    network.start("new:1", ["h1:1"])
    assert network.run(30, network.is_well) < 30


def test_a_node_that_left_during_a_partition_is_not_lost():
    network = start_cluster(10)
    network.split(["h1:1"])
    network.run(3)
    network.nodes["h3:1"].stop()
    network.run(60)
    network.split()
    alone = network.nodes["h1:1"].members
    assert network.run(30, lambda: network.is_well() and not alone.lost()) < 30


def test_a_killed_node_is_not_lost_once_its_data_file_is_used_again():
    network = start_cluster(11)
    killed = network.nodes["h3:1"]
    network.kill("h3:1")
    successor = network.start("h4:1", ["h1:1"])
    successor.members.predecessor = killed.members.own.id
    nodes = network.alive()
    assert network.run(30, lambda: not any(node.members.lost() for node in nodes)) < 30
    network.run(10)
    assert not any(node.members.lost() for node in nodes)


def test_an_operator_can_end_the_search_for_a_lost_peer():
    network = start_cluster(12)
    network.kill("h3:1")
    network.run(10)
    (lost,) = network.nodes["h1:1"].members.lost()
    assert not network.nodes["h1:1"].members.forget("unknown", network.now)
    assert network.nodes["h1:1"].members.forget(lost.id, network.now)
    network.run(3)
    assert [node.members.lost() for node in network.alive()] == [[], []]


def test_a_copied_machine_gets_a_new_id_and_a_new_replica():
    network = Network(9)
    for place in PLACES:
        network.start(place, PLACES).increment()
    network.run(3)
    original = network.nodes["h1:1"]
    copy = network.start("h4:1", PLACES)
    for change in original.counter.changes_since({}):
        copy.counter.merge(change)
    copy.counter.replica = original.counter.replica
    copy.counter._sent_through = 1
    copy.members.own = original.members.own._replace(address="h4:1")
    original.increment()
    assert network.run(20, network.is_well) < 20
    assert copy.members.own.id != original.members.own.id
    assert copy.counter.replica != original.counter.replica


def test_a_node_that_joins_never_shows_too_much(monkeypatch):
    """It gets all cancellations first, although one message has no room for them."""
    monkeypatch.setattr(exchange, "MAX_PUSH", 10)
    network = Network(14)
    node = network.start("h1:1")
    other = network.start("h2:1")
    keys = [str(number) for number in range(30)]
    for key in keys:
        node.counter.increment_many({"a": 1}, now=0.0, key=key)
        other.counter.increment_many({"a": 1}, now=0.0, key=key)
    for change in other.counter.changes_since({}):
        node.counter.merge(change)
    node.counter.expire(1e6, confirmed=node.counter.contents())
    newcomer = network.start("h3:1", ["h1:1"])
    values = set()
    for _ in range(200):
        network.run(0.01)
        values.add(newcomer.counter.value("a", 0.0))
    assert max(values) == len(keys)


def test_a_node_joins_quickly_although_a_peer_that_refuted_a_suspicion_is_gone():
    """Other nodes may still tell of it, but it does not count as alive because of that."""
    network = start_cluster(15)
    network.split({"h3:1"})
    network.run(20)
    network.split()
    network.run(20)
    network.kill("h3:1")
    network.run(60)
    newcomer = network.start("h4:1", ["h1:1"])
    assert network.run(9, lambda: newcomer.gossip.joining.is_ready) < 1
