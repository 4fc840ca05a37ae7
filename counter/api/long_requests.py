"""The limit on *long requests*: streams, exports, and requests that wait for peers or the disk.

A caller's long requests may take only a share of the connections that the long requests of others
leave free. With 1,000 connections, one customer thus gets 450, a second customer 248, and everyone
else still has 302. A caller's reads and writes have a share each, so that its streams cannot block
its durable writes.
"""

from counter.http.exchange import HttpRequest
from counter.node.access import Grant
from counter.node.node import Node

# Any of these makes a request long.
PARAMETERS = ("acks", "durable", "strict", "after", "fresh", "format")

SHARE = 0.45
OWNER_SHARE = 0.9  # for a caller that may change every counter


def admit(node: Node, http: HttpRequest, grant: Grant) -> None:
    """Count a request as long until it ends. Raises Rejected if the caller's share is used up."""
    is_read = http.method in ("GET", "HEAD")
    share = OWNER_SHARE if grant.may_write_everything() else SHARE
    if http.connection:  # A simulated request has none.
        node.connections.mark_long(http.connection, caller=hash((grant, is_read)), share=share)
