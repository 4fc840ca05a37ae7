"""The field `forecast` in the response to POST /increments?dry_run=true.

A *dry run* checks a batch, and changes nothing. Its forecast tells what the batch would add to the
node, and how much room the node has. An import can then find out whether all of its batches fit
before it sends the first. store/forecast.py calculates the numbers.
"""

from dataclasses import asdict

from counter.config import Config
from counter.store.operations import Forecast


def describe_forecast(forecast: Forecast, config: Config) -> dict[str, object]:
    """Return the field `forecast` of a dry run.

    It reveals nothing to a token with a prefix. It names only counters of the batch that the token
    may write, and so read, and GET /metrics tells anyone how full the node is.
    """
    return {
        "new_counters": forecast.new_counters,
        "new_windows": forecast.new_windows,
        "counters": {
            "limit": config.max_counters,
            "room": forecast.counter_room,
            "activated": forecast.activated_counters,
            "freed": forecast.freed_counters,
        },
        "windows": {"limit": config.max_windows, **asdict(forecast.windows)},
        "rows": {"limit": config.max_windows, **asdict(forecast.rows)},
    }
