"""Requests that read counters.

reads.py       Describes one counter. Start here.
freshness.py   ?after and ?fresh
periods.py     ?at, ?last, ?from and ?to
reports.py     GET /counts and GET /sum
selection.py   Chooses the counters in a report.
groups.py      ?match and ?by
export.py      ?format=csv
watch.py       GET /watch
"""
