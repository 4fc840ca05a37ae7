"""The counters of one node, behind one lock. Start with store.py."""
