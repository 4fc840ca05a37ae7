"""Unique counters over HTTP. tests/crdt/test_uniques.py has large sets and several nodes."""

import itertools

import pytest

from counter.crdt.table import WriteId
from tests.api.callers import bearer, is_replay
from tests.helpers import get_problem

USERS = "users/acme@1d:unique"


def list_counts(node, query=""):
    return node.get(f"/counts?{query}").json()["counts"]


@pytest.mark.parametrize("argument", ["params", "data", "json"], ids=["query", "form", "JSON"])
def test_a_member_counts_once(clock, node, argument):
    for member, expected_count in [("a b&ü", 1), ("bob", 2), ("a b&ü", 2)]:
        body = node.post(f"/increment/{USERS}", **{argument: {"member": member}}).json()
        assert body["count"] == expected_count
        assert body["exact"] is True
    assert node.post("/increments", json={USERS: "a b&ü"}).json()["counts"] == {USERS: 2}


def test_every_total_is_a_union(clock, node):
    batch = {
        USERS: [["2027-01-14", "alice"], ["2027-01-14", "bob"], [None, "alice"]],
        "users/zeta@24h:unique": ["alice", "carol"],
    }
    assert node.post("/increments", json=batch).json()["exact"]

    acme = node.get(f"/count/{USERS}?last=2").json()
    assert acme["windows"] == [["2027-01-14T00:00:00Z", 2], ["2027-01-15T00:00:00Z", 1]]
    assert acme["count"] == acme["total"] == 2  # alice and bob

    both = node.get("/sum?prefix=users/&last=2").json()
    assert both["windows"] == [["2027-01-14T00:00:00Z", 2], ["2027-01-15T00:00:00Z", 2]]
    assert both["total"] == 3  # alice, bob and carol

    assert list_counts(node, "last=2") == {USERS: 2, "users/zeta@1d:unique": 2}
    assert list_counts(node, "last=2&by=1") == {"users/*@1d:unique": 3}


def test_every_response_says_whether_it_is_an_estimate(clock, node):
    """A count is exact up to 10,000 members."""

    def add(members):
        return node.post("/increments", json={USERS: members}).json()

    paths = [f"/count/{USERS}", f"/count/{USERS}?last=2", "/counts", "/counts?by=1", "/sum"]
    for start in range(0, 10_000, 1000):
        members = [str(number) for number in range(start, start + 1000)]
        assert add(members)["exact"] is True
    assert all(node.get(path).json()["exact"] for path in paths)
    assert node.get("/counts?format=csv").text.endswith(",10000,true\n")

    assert not add(["one more"])["exact"]
    assert not any(node.get(path).json()["exact"] for path in paths)
    assert node.get(f"/count/{USERS}?from=2027-01-13&to=2027-01-14").json()["exact"]
    assert node.get("/counts?format=csv").text.endswith(",10001,false\n")


def test_members_are_never_added_to_amounts(clock, node):
    node.post("/increments", json={"a@1d": 5, "a@1d:unique": "alice"})
    assert "window=1d or window=1d:unique" in node.get("/sum").json()["detail"]
    assert node.get("/sum?window=1d:unique").json()["total"] == 1
    assert "exact" not in node.get("/sum?window=1d").json()


@pytest.mark.parametrize(
    "target, body",
    [
        (f"/increment/{USERS}", None),
        (f"/increment/{USERS}?member=", None),
        (f"/increment/{USERS}?member={'x' * 257}", None),
        (f"/increment/{USERS}?member=a&amount=2", None),
        (f"/increment/{USERS}?member=a&max=2", None),
        (f"/increment/{USERS}?member=a", {"member": "b"}),
        (f"/increment/{USERS}", {"member": 7}),
        ("/increment/users@1d?member=a", None),
        ("/increment/users@:unique?member=a", None),
        (f"/reset/{USERS}?to=5", None),
        ("/increments", {"a": 1, USERS: 1}),
        ("/increments", {"a": 1, USERS: {"max": 1}}),
        ("/increments", {"a": "alice"}),
        ("/increments?mode=set", {USERS: "alice"}),
    ],
)
def test_a_malformed_member_changes_nothing(node, target, body):
    assert node.post(target, json=body).status_code == 400
    assert list_counts(node) == {}


def test_a_reset_forgets_the_members_of_one_window(clock, node):
    node.post("/increments", json={USERS: [["2027-01-14", "alice"], [None, "bob"]]})
    assert node.post(f"/reset/{USERS}").json()["count"] == 0
    assert node.post(f"/increment/{USERS}?member=bob").json()["count"] == 1
    assert node.get(f"/count/{USERS}?last=2").json()["total"] == 2


def test_a_key_tells_members_apart(node):
    key = {"Idempotency-Key": "k"}
    assert not is_replay(node.post(f"/increment/{USERS}?member=a", headers=key))
    assert is_replay(node.post(f"/increment/{USERS}?member=a", headers=key))
    assert node.post(f"/increment/{USERS}?member=b", headers=key).status_code == 422


def test_a_rule_for_a_width_covers_its_unique_counters(clock, start_node):
    node = start_node(keep=["@1d=2"])
    response = node.post(f"/increment/{USERS}?member=a&at=2027-01-10")
    assert get_problem(response) == (400, "window-expired")


def test_a_public_page_may_add_one_member_and_nothing_else(clock, start_with_tokens):
    node = start_with_tokens("read owner\ncount - users/@1d:unique\n")
    assert "count" not in node.post(f"/increment/{USERS}", data="member=a").json()
    assert node.post(f"/increment/{USERS}?member=b").ok
    assert not node.post(f"/increment/{USERS}", data="member=c&member=d").ok
    assert not node.post(f"/increment/{USERS}?member=c&at=2027-01-14").ok
    assert not node.post("/increments", json={USERS: ["c", "d"]}).ok
    assert node.get(f"/count/{USERS}", headers=bearer("owner")).json()["count"] == 2


def test_ids_do_not_tell_whether_a_member_was_new(clock, node):
    """The sequence number in the id advances by the same step for new and known members."""
    seqs = []
    for member in ("alice", "alice", "bob", "alice", "carol"):
        write_id = node.post(f"/increment/{USERS}?member={member}").json()["id"]
        seqs.append(WriteId.parse(write_id).seq)

    steps = {later - earlier for earlier, later in itertools.pairwise(seqs)}
    assert len(steps) == 1


def test_a_rule_for_unique_counters_beats_a_later_one_for_their_width(clock, start_node):
    node = start_node(keep=["@1d:unique=30", "@1d=2"])
    assert node.post(f"/increment/{USERS}?member=a&at=2027-01-10").ok
