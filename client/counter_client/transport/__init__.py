"""Delivers requests to the cluster.

A request passes through router.py (failover and discovery), node.py (one attempt) and
connection.py (deadlines).
"""
