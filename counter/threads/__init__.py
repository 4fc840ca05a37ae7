"""Building blocks for threads, which know nothing of counters.

workers.py   a worker pool and a periodic sweeper
waiters.py   lets a request's thread wait for a condition
timing.py    the monotonic clock
"""

from .waiters import Waiters
from .workers import Sweeper

__all__ = ["Sweeper", "Waiters"]
