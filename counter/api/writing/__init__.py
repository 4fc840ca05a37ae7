"""Requests that change counters.

writes.py           Turns a request into a write, and the result into a response. Start here.
write_concerns.py   ?acks and ?durable
keys.py             Idempotency-Key
batches.py          POST /increments
resetting.py        Resets and deletions.
"""
