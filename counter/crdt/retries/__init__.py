"""Idempotency keys, which make a retried request count once, at whichever node it arrives.

    POST /increment/orders    Idempotency-Key: order-17    at node A    {"count": 1}
    POST /increment/orders    Idempotency-Key: order-17    at node B    {"count": 1}

Node A keeps a *record* of the first request, and replicates the record along with the increment.
Node B finds that record, and answers the retry without counting it. Records expire with their keys.

    deduplicator.py   Recognizes a retry, even if two nodes have both counted it. Start here.
    records.py        A request's key, and the record that nodes keep of the request.
    quotas.py         Shares --max-idempotency-keys among the callers.

The other modules fit ten million records into little memory, and can be skipped:

    pages.py          About a hundred records, compressed, as they are kept, saved and sent.
    keylog.py         All the pages of a node.
    key_index.py      Finds the page that has a key's record.

api/writing/idempotency.py parses the headers, and computes the hashes.
"""
