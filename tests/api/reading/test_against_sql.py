"""Random writes, corrections and reports on three nodes give the same answers as SQLite."""

import csv
import sqlite3
import uuid
from collections import Counter
from datetime import date, timedelta

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule, run_state_machine_as_test

TODAY = date(2026, 12, 15)  # see the `noon` fixture

nodes = st.integers(0, 2)
pages = st.sampled_from(["a", "a/b", "a/c", "d"])
prefixes = st.sampled_from(["", "a", "a/", "e"])
suffixes = st.sampled_from(["@1d", "@24h"])  # two spellings of one width
# The dates straddle 13 December, on which a new block of 32 windows begins.
dates = st.integers(-4, 1).map(lambda days: TODAY + timedelta(days))
periods = st.builds(lambda start, days: (start, start + timedelta(days)), dates, st.integers(1, 7))
amounts = st.integers(-5, 5).filter(bool)
modes = st.sampled_from(["add", "set"])

IN_PERIOD = "FROM events WHERE instr(page, ?) = 1 AND day >= ? AND day < ?"


def date_of(timestamp):
    return timestamp.partition("T")[0]


class Reports(RuleBasedStateMachine):
    """Applies each write to any node and to a table of events, and reads from any node."""

    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster
        self.root = f"{uuid.uuid4()}/"  # examples share the cluster
        self.sql = sqlite3.connect(":memory:")
        self.sql.execute("CREATE TABLE events (page, day, amount)")

    def teardown(self):
        self.sql.close()

    @rule(node=nodes, batch=st.dictionaries(pages, amounts, min_size=1), suffix=suffixes, day=dates)
    def increment(self, node, batch, suffix, day):
        names = {self.root + page + suffix: amount for page, amount in batch.items()}
        self.write(node, "POST", "/increments", {"at": day}, json=names)
        for page, amount in batch.items():
            self.add_in_sql(page, day, amount)

    @rule(node=nodes, page=pages, suffix=suffixes, day=dates, value=st.integers(0, 2))
    def reset(self, node, page, suffix, day, value):
        self.write(node, "POST", f"/reset/{self.root}{page}{suffix}", {"at": day, "to": value})
        self.set_in_sql(page, day, value)

    @rule(node=nodes, rows=st.lists(st.tuples(pages, dates, amounts), min_size=1), mode=modes)
    def write_rows(self, node, rows, mode):
        body = {}
        for page, day, amount in rows:
            body.setdefault(f"{self.root}{page}@1d", []).append([str(day), amount])
        self.write(node, "POST", "/increments", {"mode": mode}, json=body)
        sums = Counter()
        for page, day, amount in rows:
            sums[page, day] += amount
        for (page, day), amount in sums.items():
            if mode == "set":
                self.set_in_sql(page, day, amount)
            else:
                self.add_in_sql(page, day, amount)

    @rule(node=nodes, page=pages, suffix=suffixes)
    def delete(self, node, page, suffix):
        self.write(node, "DELETE", f"/count/{self.root}{page}{suffix}", {})
        self.sql.execute("DELETE FROM events WHERE page = ?", (page,))

    @rule(node=nodes, page=pages, suffix=suffixes, day=dates)
    def read_one_window(self, node, page, suffix, day):
        query = "SELECT total(amount) FROM events WHERE page = ? AND day = ?"
        [expected] = self.sql.execute(query, (page, str(day))).fetchone()
        response = self.cluster[node].get(f"/count/{self.root}{page}{suffix}?at={day}")
        assert response.json()["count"] == expected

    @rule(node=nodes, prefix=prefixes, period=periods, limit=st.integers(1, 4))
    def list_in_pages(self, node, prefix, period, limit):
        listed = []
        start = None
        while True:
            body = self.read(node, "/counts", prefix, period, limit=limit, start=start).json()
            listed += [(self.page(name), total) for name, total in body["counts"].items()]
            start = body["next"]
            if start is None:
                break
        assert sorted(listed) == self.select("page, sum(amount)", "page", prefix, period)

    @rule(node=nodes, prefix=prefixes, period=periods)
    def rank(self, node, prefix, period):
        top = self.read(node, "/counts", prefix, period, order="value", limit=2).json()["counts"]
        totals = [total for (total,) in self.select("sum(amount)", "page", prefix, period)]
        assert list(top.values()) == sorted(totals, reverse=True)[:2]

    @rule(node=nodes, prefix=prefixes, period=periods)
    def add_up(self, node, prefix, period):
        report = self.read(node, "/sum", prefix, period).json()
        days = self.select("day, sum(amount)", "day", prefix, period)
        assert report["total"] == sum(count for _, count in days)
        assert report["counters"] == len(self.select("page", "page", prefix, period))
        windows = [(date_of(start), count) for start, count in report["windows"] if count]
        assert windows == [(day, count) for day, count in days if count]

    @rule(node=nodes, prefix=prefixes, period=periods)
    def export(self, node, prefix, period):
        text = self.read(node, "/counts", prefix, period, format="csv").text
        _header, *rows = csv.reader(text.splitlines())
        actual = sorted(
            (self.page(name), date_of(start), int(count)) for name, start, count in rows
        )
        assert actual == self.select("page, day, sum(amount)", "page, day", prefix, period)

    def add_in_sql(self, page, day, amount):
        self.sql.execute("INSERT INTO events VALUES (?, ?, ?)", (page, str(day), amount))

    def set_in_sql(self, page, day, value):
        """Replace a day's events. A day that is set to 0 is as if it had never been written."""
        self.sql.execute("DELETE FROM events WHERE page = ? AND day = ?", (page, str(day)))
        if value:
            self.add_in_sql(page, day, value)

    def write(self, node, method, path, query, **options):
        response = self.cluster[node].request(method, path, params=query | {"acks": 3}, **options)
        assert response.status_code == 200, response.text

    def read(self, node, path, prefix, period, **query):
        start, end = period
        query |= {"prefix": self.root + prefix, "from": start, "to": end}
        return self.cluster[node].get(path, params=query)

    def select(self, columns, groups, prefix, period):
        query = f"SELECT {columns} {IN_PERIOD} GROUP BY {groups} ORDER BY {groups}"
        start, end = period
        return self.sql.execute(query, (prefix, str(start), str(end))).fetchall()

    def page(self, listed_name):
        return listed_name.removeprefix(self.root).partition("@")[0]


# The nodes use the random module in their own threads, which Hypothesis blames on a strategy.
@pytest.mark.filterwarnings("ignore:Do not use the `random` module")
@pytest.mark.parametrize("examples", [3, *[pytest.param(40, marks=pytest.mark.heavy)] * 5])
def test_reports_match_sql(noon, cluster, examples):
    options = settings(
        max_examples=examples,
        stateful_step_count=20,
        deadline=None,
        database=None,
        phases=[Phase.generate],  # shrinking would outlast the timeout, and hide the failure
    )
    run_state_machine_as_test(lambda: Reports(cluster), settings=options)
