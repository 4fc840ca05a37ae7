"""Gets a request to a node. Start with failover.py."""
