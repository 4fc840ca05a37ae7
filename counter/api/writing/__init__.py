"""The requests that change counters. No read imports this package.

A plain increment passes through four modules, although the last two only check that it does not
use their features:

    writes.py           The steps of every write, and the handlers of resets and deletions.
    preconditions.py    Whether the node can accept a write in its current state.
    idempotency.py      Idempotency-Key
    write_concerns.py   ?acks, ?durable and ?strict

Each of the others adds one feature, and can be skipped:

    batches.py          POST /increments
    batch_modes.py      ?mode, with which a batch sets or deletes counters
    dry_runs.py         The forecast of ?dry_run
    events.py           POST /events
    unique_counters.py  ?member
    public.py           Increments by a site's visitors, which count_views.js sends
"""
