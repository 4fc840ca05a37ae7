"""Usage metering for billing.

meter.py       `Meter`, the public class. Start here.
periods.py     Reads usage that was recorded before and after a change of the billing period.
spellings.py   Detects customer ids that another service has escaped differently.
"""

from .meter import Meter, Recorded, UsageKey

__all__ = ["Meter", "Recorded", "UsageKey"]

# Job queues pickle results, and a pickle names the class's module. During a deploy, its reader may
# still have version 5.1.0, which knows the class only as counter_client.meter.Recorded.
Recorded.__module__ = __name__
