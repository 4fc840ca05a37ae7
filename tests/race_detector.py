"""Reports server code that uses shared state without holding the lock that guards it.

A stress test rarely notices a missing lock, because Python seldom switches threads at the wrong
moment. This detector looks at the lock on each access to a guarded attribute, so the faulty line
only has to run once. It cannot tell if a lock is released between two steps that belong together.

simulation/test_races.py uses it. To add it to other tests, pass `-o usefixtures=race_detector`.
"""

import sys
import traceback

from counter.process.threads import WorkerPool
from counter.store.snapshots import Snapshots
from counter.store.store import Store

SERVER_MODULES = {"counter", "counter_server", "peers", "replication"}


class RaceDetector:
    """Watches nodes, and collects a description of each unguarded access in `races`."""

    def __init__(self):
        self.races = set()

    def watch(self, node):
        """Declare what each of a node's locks guards, and return the node."""
        guard, store, cluster, monitor = self.guard, node.store, node.cluster, node.monitor

        state = store._state
        guard(state, state.lock, writes=vars(state))
        for name in "table", "index", "corrections", "uniques", "writer_ids", "deduplicator":
            part = getattr(state, name)
            guard(part, state.lock, vars(part), readers=[Store.vector, Store.usage, Snapshots.pace])
        guard(state.table, store._merge_lock, ["merge"])
        guard(store.snapshots, store.snapshots._report_lock, ["_seq_at_last_pause"])

        guard(cluster, node.mutex.lock, writes=["mutex_token", "waiting_strict_writes"])
        guard(cluster.peers, cluster.peers._lock, writes=["own", "_peers"])
        guard(cluster.seeds, cluster.seeds._lock, ["_errors"])
        guard(node.replicator, node.replicator._lock, writes=["failed_syncs"])
        guard(monitor, monitor._lock, ["_responses", "_durations"])
        guard(monitor.refusals, monitor.refusals._lock, ["_refused_at"])
        if node.data_file:
            guard(node.data_file, node.data_file._lock, writes=vars(node.data_file))

        table = node.connections
        guard(table, table._lock, ["_deadlines", "_serving_clients", "_long_requests"])

        pool = node.replicator._retry_workers  # The other pools run the same code.
        guard(pool, pool._lock, ["_due"], readers=[WorkerPool.submit])
        guard(pool, pool._lock, ["_unfinished"], readers=[WorkerPool.is_busy_with])
        return node

    def guard(self, target, lock, uses=(), *, writes=(), readers=()):
        """Require a lock for some attributes of an object.

        Args:
            uses: The attributes that need the lock even to be read, such as mutable collections.
            writes: The attributes that need the lock only to be assigned.
            readers: The functions that read without the lock on purpose, directly or not.
        """
        report = self._report

        # A lock does not know its owner, so another thread that holds it can hide a race. That
        # never happens in the simulation, where no thread is interrupted.
        class Guarded(type(target)):
            def __getattribute__(self, name):
                if name in uses and not lock.locked():
                    report(f"reads {name}", readers)
                return super().__getattribute__(name)

            def __setattr__(self, name, value):
                if (name in uses or name in writes) and not lock.locked():
                    report(f"writes {name}")
                super().__setattr__(name, value)

        target.__class__ = Guarded

    def _report(self, access, allowed=()):
        """Record an access, unless it comes from a test or from one of the `allowed` functions."""
        callers = []
        for frame, line in traceback.walk_stack(sys._getframe()):
            module = frame.f_globals.get("__name__", "")
            if any(frame.f_code is function.__code__ for function in allowed):
                return
            if module.partition(".")[0] in SERVER_MODULES:
                callers.append(f"{module}:{line}")
        if callers:
            self.races.add(f"{' < '.join(callers[:3])} {access} without its lock")
