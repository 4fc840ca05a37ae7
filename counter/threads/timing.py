"""Elapsed time for the cluster code. The simulation replaces `monotonic` and `sleep`."""

import time
from collections.abc import Callable
from functools import partial

Clock = Callable[[], float]  # returns seconds

# Unlike time.monotonic() on Linux, this includes the time that the machine spends suspended.
monotonic: Clock = time.monotonic
if hasattr(time, "CLOCK_BOOTTIME"):
    monotonic = partial(time.clock_gettime, time.CLOCK_BOOTTIME)

sleep = time.sleep
