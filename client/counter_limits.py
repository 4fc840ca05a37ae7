"""The 2.0 import path of `counter_client.limits`."""

from counter_client.limits import CounterStorage

__all__ = ["CounterStorage"]
