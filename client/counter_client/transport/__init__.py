"""Delivers requests to the cluster. Start with failover.py.

failover.py    Tries one node after another until a request succeeds.
node.py        Makes one attempt at one node, and tracks the node's health.
messages.py    Requests, responses and idempotency keys.
diagnosis.py   Decides whether a failed request was counted.
clock.py       Estimates the cluster's time.
settings.py    Server URLs, the API token and TLS certificates.
process.py     Keeps a forked child from sharing state with its parent.
"""
