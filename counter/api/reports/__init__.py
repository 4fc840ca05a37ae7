"""GET /counts and GET /sum, which read many counters at once.

listings.py      The handlers, and the parameters that they accept. Start here.
criteria.py      Which counters a report asks for, by name and period.
selection.py     Copying those counters, some at a time.
coverage.py      The checks that no window of the period is missing.
groups.py        ?match and ?by
export.py        ?format=csv
named_counts.py  ?name
"""
