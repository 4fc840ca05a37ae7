"""Buffers increments in memory and sends them in batches, for high-volume counts like page views.

`Counters.increment` waits for one HTTP request per call. With a buffer, a thousand calls to
`add("views@1d")` return at once, and can reach the cluster as a single increment of 1,000:

1. `Buffer.add` adds the amount to a *running sum*. There is one sum per counter and *time bucket*,
   an interval so short that all of its increments belong to the same window; see sums.py.
2. Every `interval` seconds, a background thread turns the running sums into a queue of batches.
3. The thread sends the batches in order. A batch stays in the queue until a node acknowledges or
   permanently refuses it, and an idempotency key keeps its retries from counting twice.
4. When nothing is left to send, the thread exits. The next increment starts a new thread.

buffer.py  `Buffer`, the public class.
sums.py    Running sums and their time buckets.
sender.py  `Sender`, which holds one process's sums and queue, and sends them.
"""

from .buffer import Buffer

__all__ = ["Buffer"]
