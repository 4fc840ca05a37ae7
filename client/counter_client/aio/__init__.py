"""The client for asyncio.

clients.py  `AsyncCounters` and `AsyncMeter`. Start here.
offload.py  The thread pools in which their calls run.
"""

from .clients import AsyncCounters, AsyncMeter

__all__ = ["AsyncCounters", "AsyncMeter"]
