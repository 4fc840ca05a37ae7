"""What a node builds on top of peers.py and replication.py. Each file can be read alone.

startup.py   the thread that takes a new node from joining to ready
joining.py   deciding that a new node has caught up
waiting.py   waiting for acks, and fresh reads
expiry.py    removing data that no node needs any more
leaving.py   graceful shutdown
handoff.py   passing a stopped node's replica to a new node
"""
