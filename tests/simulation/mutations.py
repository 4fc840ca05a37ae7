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
JOINING = "counter/cluster/joining.py"
COUNTER = "counter/crdt/store.py"
KEYS = "counter/crdt/keys.py"
RESTART = "counter/cluster/restart.py"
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
    "no key expires while a peer is dead": Break(
        REPLICATION,
        ", acked_by_all)",
        ", intersect(self._store.vector(), self._acks_of(self._membership.active())))",
    ),
    "a restart remembers missing peers": Break(
        RESTART, "[predecessor, *missing]", "[predecessor]"
    ),
    # 5. A wrong clock destroys nothing.
    "cluster time is the median, not the local clock": Break(
        CLOCKS, "own if abs(own - median) < READING_ERROR_S else median", "own"
    ),
    "only active peers vote on the time": Break(CLOCKS, " if id in active}", "}"),
    "the time is unknown while no majority agrees": Break(
        CLOCKS, "self.is_known = 2 * agreeing > len(votes)", "self.is_known = True"
    ),
    "a node does not trust its clock before it has tried its seeds": Break(
        JOINING, "self.has_heard_clocks = not seeds.names", "self.has_heard_clocks = True"
    ),
    "expiry does not follow a clock jump": Break(
        REPLICATION, "self._clock.horizon()", "self._clock.now()"
    ),
    "the expiry horizon survives a restart": Break(
        CLOCKS, "min(self._offset, horizon - monotonic())", "self._offset"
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
    # 7. Increments are safe only once a peer says so.
    "a push is acknowledged when the peer responds, not when it is sent": Break(
        REPLICATION, "unacked = state.plan_push(", "state.acked = unacked = state.plan_push("
    ),
    "a stopping node looks for its seeds": Break(
        REPLICATION, "self._membership.probe_missing(step_s())", "pass"
    ),
    "a stopping node waits until a peer has its increments": Break(
        REPLICATION, "while step_s() > 0:", "while False:"
    ),
    "a seed is looked up again, since its address can change": Break(
        PEERS,
        "self._seeds.set_addresses(name, addresses)",
        "name in self._seeds.unresolved() and self._seeds.set_addresses(name, addresses)",
    ),
    # 8. Only a node itself can refute its failure.
    "stale gossip does not revive a dead peer": Break(
        PEERS,
        "elif (member.incarnation, member.state) >",
        "elif not member.state or (member.incarnation, member.state) >",
    ),
    "a node does not refute a suspicion on a peer's behalf": Break(
        PEERS,
        "peer.version = response.version",
        "peer.incarnation += peer.state is State.SUSPECT",
    ),
    "a node refutes a suspicion about itself": Break(
        PEERS, "not claim.supersedes(self.own)", "True"
    ),
    "a silent suspect is declared dead": Break(
        PEERS, "now - peer.state_since >= self._timeout_s", "False"
    ),
    "dead peers are probed": Break(
        PEERS, "DEAD_PROBES_PER_SWEEP = 2", "DEAD_PROBES_PER_SWEEP = 0"
    ),
    "a new node at an address replaces the old one": Break(
        PEERS, "table.record_occupant(address, node_id, self._now())", "pass"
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
