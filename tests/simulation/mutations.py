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
STORE = "counter/crdt/store.py"
KEYS = "counter/crdt/idempotency.py"
CLIENTS = "tests/simulation/clients.py"
CANCELLATIONS = "counter/crdt/cancellations.py"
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
    # 1. A node applies a gapless prefix of every replica.
    "a delta that would leave a gap is ignored": Break(
        STATE,
        "page.after <= applied:",
        "page.after <= applied or page.page_end == page.through:",
    ),
    "the pages of a delta are applied together": Break(
        STATE, "= page.page_end, page.through", "= page.page_end, page.page_end"
    ),
    # 2. Within a replica, the later entry wins.
    "the later entry wins even if its total is smaller": Break(
        STATE,
        "state.entries[name] = entry",
        "state.entries[name] = entry = (entry[0], max(entry[1], previous[1]))",
    ),
    # 3. A replica has one writer.
    "a node stops writing to a replica that it has released": Break(
        STORE,
        "self.replica = None\n                released,",
        "self._is_stopped = False\n                released,",
    ),
    "a replica is handed off to only one node": Break(
        STORE, "del self._released[replica]", "pass"
    ),
    "a stopping node releases its replicas only once": Break(
        STORE, "= self._released, {}", "= self._released, self._released"
    ),
    "only a node that has applied all of a replica may continue it": Break(
        STORE, "if self._state.vector.get(replica, 0) == through:", "if True:"
    ),
    "a node does not continue a replica that it merely found in a file": Break(
        STORE, "self._take_released() or", "next(iter(self._state.vector), None) or"
    ),
    # 4. Every node keeps the same copy of a duplicated request.
    "the smaller dot is kept, not the first to arrive": Break(
        KEYS, "sorted((record, other))", "(other, record)"
    ),
    "a cancellation waits until both dots are applied": Break(
        STATE, "(cancellation.cancelled, cancellation.kept)", "(cancellation.cancelled,)"
    ),
    "a cancellation outlives every counter in its batch": Break(
        CANCELLATIONS, "max(expiry_time", "min(expiry_time"
    ),
    "a key that is repeated within the window is a retry": Break(
        KEYS, "now <= other.expires_at", "now + 75 <= other.expires_at"
    ),
    "a key that is repeated after the window is a new request": Break(
        KEYS, "_overlap(record, other) and ", ""
    ),
    "different requests under one key both count": Break(
        KEYS, " and _same_operation(record, other)", ""
    ),
    "a session continues only after a response from its home": Break(
        CLIENTS, "if key and (dot is None or request.is_home(dot)):", "if key:"
    ),
    "the home's copy of a session's request is kept": Break(
        KEYS,
        "Cancellation(failover.dot, home.dot, failover.batch)",
        "Cancellation(home.dot, failover.dot, home.batch)"
        " if failover.number == home.number and failover < home"
        " else Cancellation(failover.dot, home.dot, failover.batch)",
    ),
    "a home record cancels lower numbers that were counted elsewhere": Break(
        KEYS, "failover.number < home.number or", "failover.number == home.number and"
    ),
    "a stale session number is rejected": Break(KEYS, "raise StaleSession", "pass"),
    "a record is kept until all peers have applied it": Break(
        STORE, "record_horizon, acked,", "record_horizon, state.vector,"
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
        STORE, "horizon - MAX_CLOCK_SKEW_S", "horizon + 20"
    ),
    # 6. A reset erases exactly what it has seen.
    "a baseline may be ahead of what a node has applied": Break(
        STATE, " if sequence > erased_through else 0", ""
    ),
    "a baseline covers the whole batch of a counter's last increment": Break(
        STATE, "(self.vector[other], total)", "(sequence, total)"
    ),
    "a reset does not subtract cancelled increments again": Break(
        STATE, "erased -= cancelled.pop(sequence)", "pass"
    ),
    "a reset repeats the baselines that a peer may lack": Break(
        STATE, "erased_at > stable.get(eraser, 0)", "False"
    ),
    "a reset keeps the baselines of the one it replaces": Break(
        STATE, "replaced.unpack().baselines if replaced else {}", "{}"
    ),
    "only one value of concurrent resets counts": Break(
        STATE, "_overridden(before) - _overridden(after)", "0"
    ),
    "a cancelled reset does not compete with the others": Break(
        STATE, " and not is_cancelled", ""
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
