"""A Set or a Delete that reaches a stalled node must not undo what the user does next."""

import threading
import time

import pytest

from counter.api import writes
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
        wait_until(lambda: time.monotonic() > self.began_at + writes.ABANDONED_AFTER_S)
        self._may_resume.set()
        wait_until(lambda: self.has_ended)


@pytest.mark.parametrize(
    "confirm", [lambda page: confirm_set(page, 100), confirm_delete], ids=["set", "delete"]
)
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
