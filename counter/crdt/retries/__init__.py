"""Counting a retried request only once.

deduplicator.py  Recognizes a retry by its key, even if two nodes have counted it. Start here.
pages.py         The records of keyed writes, and the pages that hold them.
keylog.py        Stores and indexes millions of records.
legacy.py        Converts the records of versions 4.0 and 4.1.
"""
