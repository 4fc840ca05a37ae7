"""Bundles what makes a node nondeterministic, so that a test can replace all of it at once."""

from dataclasses import dataclass, field
from random import Random

from counter.process.clock import Clock
from counter.process.threads import Threads


@dataclass(frozen=True)
class Runtime:
    """A node's clock, randomness and threads. Simulation tests inject deterministic versions."""

    clock: Clock = field(default_factory=Clock)
    random: Random = field(default_factory=Random)
    threads: Threads = field(default_factory=Threads)
