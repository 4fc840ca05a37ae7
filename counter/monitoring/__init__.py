"""What operators watch. counter/api/endpoints/metrics.py collects the metrics.

prometheus.py       the exposition format, and the metrics of requests
limit_warnings.py   which limits have made the node reject writes
"""

from .limit_warnings import LimitWarnings
from .prometheus import RequestMetrics

__all__ = ["LimitWarnings", "RequestMetrics"]
