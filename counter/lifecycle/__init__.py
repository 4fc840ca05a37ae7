"""How a node enters the cluster without serving wrong counts, and leaves it without losing any.

startup.py    the thread that takes a new node from joining to ready
joining.py    deciding that a new node has caught up
leaving.py    graceful shutdown
handoff.py    passing a stopped node's replica to a new node
gossiper.py   what these ask of peers.py
"""

from .handoff import Handoff
from .joining import JoinProgress
from .leaving import Drain
from .startup import Startup

__all__ = ["Drain", "Handoff", "JoinProgress", "Startup"]
