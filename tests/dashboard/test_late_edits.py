"""A Set or a Delete that reaches a stalled node must not undo what the user does next."""

import threading
import time

import pytest

from counter import dashboard
from counter.api import readiness
from counter.api.writing import writes
from tests.helpers import DEADLINE_S, wait_until

pytestmark = pytest.mark.heavy

DAY_MS = 86_400_000


def confirm_set(page, value):
    page.click(".set")
    page.find("dialog input").send_keys(str(value))
    page.click(".confirm")


def confirm_delete(page):
    page.click(".delete")
    page.click(".confirm")


set_or_delete = pytest.mark.parametrize(
    "confirm", [lambda page: confirm_set(page, 100), confirm_delete], ids=["set", "delete"]
)


def wait_until_late(began_at):
    wait_until(lambda: time.monotonic() > began_at + writes.ABANDONED_AFTER_S)


class Stall:
    """Holds the first write that any node receives, just before the node would apply it."""

    def __init__(self, commit):
        self.began_at = None
        self.has_ended = False
        self._commit = commit
        self._may_resume = threading.Event()

    def commit(self, *arguments):
        if self.began_at:
            return self._commit(*arguments)
        self.began_at = time.monotonic()
        self._may_resume.wait(DEADLINE_S)
        try:
            return self._commit(*arguments)
        finally:
            self.has_ended = True

    def resume_late(self):
        wait_until_late(self.began_at)
        self._may_resume.set()
        wait_until(lambda: self.has_ended)


@set_or_delete
def test_cancelled_edit_is_dropped_by_a_node_that_resumes(page, cluster, monkeypatch, confirm):
    stalled, other, _ = cluster
    stall = Stall(writes.commit)
    monkeypatch.setattr(writes, "commit", stall.commit)
    page.open(stalled, "counter=stock")
    confirm(page)
    wait_until(lambda: stall.began_at)
    page.click(".cancel")
    page.wait_for("dialog .error", "the change may have been made")

    other.post("/reset/stock?to=500&acks=3").raise_for_status()
    stall.resume_late()
    assert [node.count("stock?fresh=true") for node in cluster] == [500] * 3


@pytest.mark.parametrize("error_ms", [-DAY_MS, DAY_MS])
def test_edits_work_in_a_browser_whose_clock_is_wrong(page, node, error_ms):
    page.open(node, "counter=stock")
    page.browser.execute_script(f"const now = Date.now; Date.now = () => now() + {error_ms}")
    confirm_set(page, 100)
    page.wait_for_total(100)


def test_edit_is_not_sent_to_a_node_that_has_already_stalled(page, node):
    page.open(node, "counter=stock")
    with page.hold_requests("*/time"):
        confirm_set(page, 100)
        page.click(".cancel")
        assert page.read("dialog .error") == "The node did not respond."
    assert node.count("stock?fresh=true") == 0


@set_or_delete
def test_edit_is_dated_from_the_click(page, node, monkeypatch, confirm):
    """A stall delays GET /time, so the time in its response would make the edit look recent."""
    dates, commit = [], writes.commit

    def note_date(app, request, write, concern):
        dates.append(write.idempotency_key.sent_at)
        return commit(app, request, write, concern)

    monkeypatch.setattr(writes, "commit", note_date)
    page.open(node, "counter=stock")
    with page.hold_requests(f"{node.url}/*"):
        confirm(page)
        after_click = time.time()
        wait_until_late(time.monotonic())
    wait_until(lambda: not page.read_all("dialog"))  # The user has waited, so the edit counts.
    assert dates[0] <= after_click


def test_deletion_does_not_depend_on_a_listing(page, node):
    node.post("/increment/stock")
    page.open(node, "counter=stock")
    with page.hold_requests("*/counts*"):
        confirm_delete(page)
        wait_until(lambda: node.count("stock") == 0)


def test_back_does_not_cancel_a_confirmed_edit(page, node):
    node.post("/increments", json={"orders": 1, "stock": 2})
    page.open(node)
    page.click(".tile h2 a", "stock")
    with page.hold_requests("*/time"):
        confirm_set(page, 100)
        page.browser.back()
        wait_until(lambda: "stock" not in page.browser.current_url)
    wait_until(lambda: not page.read_all("dialog"))
    assert node.count("stock") == 100


def test_edit_is_given_up_when_the_user_reloads(page, node, monkeypatch):
    """The old page runs until the new one arrives, so it could still send its edit and wait."""
    page.open(node, "counter=stock")
    is_reloading, has_written = threading.Event(), threading.Event()
    render, commit = dashboard.render, writes.commit

    def commit_and_tell(*arguments):
        try:
            return commit(*arguments)
        finally:
            has_written.set()

    def render_last():
        is_reloading.set()
        has_written.wait(writes.ABANDONED_AFTER_S)
        return render()

    monkeypatch.setattr(readiness, "require_clock", lambda _node: is_reloading.wait(DEADLINE_S))
    monkeypatch.setattr(writes, "commit", commit_and_tell)
    monkeypatch.setattr(dashboard, "render", render_last)
    confirm_set(page, 100)
    wait_until_late(time.monotonic())
    page.browser.refresh()
    assert node.count("stock") == 0
