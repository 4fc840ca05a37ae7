"""Rules that are broken on purpose, to show that the simulation notices it.

Each break replaces a piece of the source code.  The simulation then runs on a copy with this
replacement, in a process of its own.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]

SCHEDULES = "300"  # of which at least one must notice a broken rule

CLOCKS = "counter/cluster/clocks.py"
CONVERSATION = "counter/cluster/conversation.py"
COUNTER = "counter/crdt/store.py"
KEYS = "counter/crdt/keys.py"
MEMBERS = "counter/cluster/members.py"
PEERS = "peers.py"
REPLICATION = "replication.py"
STATE = "counter/crdt/state.py"


class Break(NamedTuple):
    file: str
    old: str  # must occur exactly once
    new: str
    first_seed: int = 1  # greater if only few schedules notice it, to save time


# {a rule: how to break it}.  The names of the groups are those in docs/architecture.md.
BREAKS = {
    # 1. A node holds an exact prefix of every history.
    "a delta that begins after the end of the held history is refused": Break(
        STATE, "page.after <= held:", "page.after <= held or page.page_end == page.through:"
    ),
    "the pages of a delta are applied together": Break(
        STATE,
        "        if whole.page_end < whole.through:\n",
        "        whole = whole._replace(through=whole.page_end)\n        if False:\n",
    ),
    # 2. Within a history, the greater sequence wins.
    "the entry with the greater sequence wins, even if its total is smaller": Break(
        STATE,
        "old = count_since(baseline, history.entries.pop(name, NO_ENTRY))",
        "old_entry = history.entries.pop(name, NO_ENTRY)\n"
        "                old = count_since(baseline, old_entry)\n"
        "                entry = (entry[0], max(entry[1], old_entry[1]))",
    ),
    # 3. A replica has one writer.
    "a node never counts again after handing its replica over": Break(
        COUNTER,
        "            self._is_stopped = True\n",
        "            if self.replica in self._state.vector:\n"
        "                self._spares[self.replica] = self._state.vector[self.replica]\n"
        "            return\n",
    ),
    "a replica is handed over to only one node": Break(
        COUNTER, "self._spares = {}\n                return", "return"
    ),
    "only a node that holds a whole history may continue it": Break(
        COUNTER, "if self._state.vector.get(replica, 0) == through:", "if True:"
    ),
    "a node does not continue a history only because it holds it, such as from a file": Break(
        COUNTER, "self._take_spare_locked() or", "next(iter(self._state.vector), None) or"
    ),
    # 4. One key, two dots: the smaller one stays.
    "of two uses of a key the smaller dot is kept, not the first to arrive": Break(
        KEYS, "sorted((use, other))", "(other, use)"
    ),
    "a cancellation has no effect before both dots are held": Break(
        STATE, "(cancellation.cancelled, cancellation.kept)", "(cancellation.cancelled,)"
    ),
    "two uses of a key within one window are the same request": Break(
        KEYS, "now <= use.expires_at", "now + 75 <= use.expires_at"
    ),
    "two uses of a key that are further apart are two requests": Break(
        KEYS, "return one.accepted_at <= other.expires_at and", "return True or"
    ),
    "a key is remembered until all known peers hold its dot": Break(
        COUNTER, "_key_window_s, confirmed)", "_key_window_s, self._state.vector)"
    ),
    "no key is forgotten while a peer is lost": Break(
        REPLICATION, "if peer.lost or", "if not peer.lost and"
    ),
    # 5. Time is the cluster's.
    "a node goes by the median of all clocks, not by its own": Break(
        CLOCKS, "self._difference_s = low", "self._difference_s = self.wall() - now"
    ),
    "the clocks of nodes that are gone count too": Break(
        CLOCKS, "REMEMBER_S = 86_400.0", "REMEMBER_S = 20.0"
    ),
    "nobody knows the time if the two clocks in the middle differ": Break(
        CLOCKS, "<= MAX_DIFFERENCE_S", "< 1e99"
    ),
    "a node that has not joined yet does not know the time": Break(
        REPLICATION, "self.joining.is_ready and self.time.is_known", "self.time.is_known"
    ),
    "a window is removed only a margin after its end": Break(
        COUNTER, "now - MARGIN_S", "now + 20"
    ),
    # 6. A reset remembers what it has seen.
    "the baseline of a reset may be ahead of the history that a node holds": Break(
        STATE, "    if entry[0] <= baseline[0]:\n        return 0\n", ""
    ),
    "a baseline has the end of the held history, not the counter's latest increment": Break(
        STATE, "(self.vector[other], total)", "history.entries[name]"
    ),
    "a reset does not erase increments that are cancelled already": Break(
        STATE, "if old[0] < sequence <= new[0]:", "if False:"
    ),
    # 7. What a peer says that it holds replaces what was believed of it.
    "a peer holds an increment when it says so, not when it was sent": Break(
        CONVERSATION, "self.has_all = not self._missing_there", "self.has_all = True"
    ),
    # 8. Only changes of the membership travel.
    "hearsay does not make a lost peer active again": Break(
        MEMBERS,
        "        elif (news.incarnation, news.state) > (",
        "        elif news.state == ALIVE != peer.member.state:\n"
        "            self._update_locked(peer, news, now)\n"
        "        elif (news.incarnation, news.state) > (",
    ),
    "only the node itself refutes a suspicion": Break(
        MEMBERS,
        "        peer.heard_at = now\n",
        "        peer.heard_at = now\n"
        "        if peer.member.state in (SUSPECT, ENDED):\n"
        "            incarnation = peer.member.incarnation + 1\n"
        "            news = peer.member._replace(incarnation=incarnation, state=ALIVE)\n"
        "            self._update_locked(peer, news, now)\n",
    ),
    "a node that hears that it is suspected refutes it": Break(
        MEMBERS, "(rumor.incarnation, rumor.state) <= (self.own.incarnation, ALIVE)", "True"
    ),
    "a suspect that does not refute the suspicion is lost": Break(
        MEMBERS, "            peer.lost = True\n", "            pass\n"
    ),
    "a lost peer is tried again": Break(
        PEERS, "self.compare_with(receivers + lost[:2])", "self.compare_with(receivers)"
    ),
    "a new node at an address takes the place of the former one": Break(
        MEMBERS, "if other is not peer:", "if False:", first_seed=81
    ),
}


def find_failure(broken: Break) -> str:
    """Return what the simulation prints about the first schedule that fails, if any."""
    with tempfile.TemporaryDirectory() as folder:
        ignore = shutil.ignore_patterns("__pycache__")
        for part in ("counter", "tests"):
            shutil.copytree(ROOT / part, Path(folder, part), ignore=ignore)
        for part in ("peers.py", "replication.py"):
            shutil.copy(ROOT / part, folder)
        path = Path(folder, broken.file)
        source = path.read_text(encoding="utf-8")
        occurrences = source.count(broken.old)
        assert occurrences == 1, f"{path.name} has this {occurrences} times: {broken.old}"
        path.write_text(source.replace(broken.old, broken.new), encoding="utf-8")

        simulation = Path(folder, "tests", "simulation", "schedule.py")
        # -E ignores PYTHONPATH, which may lead to the code without the break.
        command = [sys.executable, "-EB", simulation, SCHEDULES, str(broken.first_seed)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            failure = process.stdout.readline()
            process.kill()
        return failure
