"""Requests about the node itself.

status.py      Health checks and GET /peers.
metrics.py     GET /metrics
monitor.py     Collects the response counts and the warnings for both.
refusals.py    The origins and hosts that were refused.
histogram.py   Request durations.
about.py       GET /, /time and the like.
"""
