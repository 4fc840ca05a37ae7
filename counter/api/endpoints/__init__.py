"""The handlers besides POST /increment and GET /count. Each file can be read alone.

other_writes.py   batches, resets and deletions
reports.py        listings, rankings, sums and CSV
watch.py          streams of a counter's value
status.py         peers, health checks and the node's time
metrics.py        Prometheus metrics
pages.py          the index, the dashboard and the OpenAPI description
"""
