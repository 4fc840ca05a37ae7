"""The peer protocol, from the bottom up.

messages.py    the requests and responses of the internal endpoints
codec.py       JSON encoding and validation
errors.py      the ways in which a request can fail
signing.py     HMAC signatures
channel.py     a requests session with urllib3 retries that can be aborted
transport.py   signed messages over pooled channels
rpc.py         addressing, replay protection and dispatch
"""
