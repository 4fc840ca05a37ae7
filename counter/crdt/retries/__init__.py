"""Counting a retried request only once.

idempotency.py   Recognizes a retry by its key, even if two nodes have counted it. Start here.
keylog.py        Stores and indexes millions of idempotency records.
packing.py       Compresses the records.
"""
