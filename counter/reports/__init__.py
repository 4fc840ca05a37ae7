"""Reading many counters at once. counter/api/endpoints/reports.py has the handlers.

totals.py       sums, rankings and rows over a period
segments.py     grouping counters by the start of their names
csv_export.py   a report as CSV
pacing.py       keeps a long report from slowing increments down
"""
