"""The simulator: runs real nodes on a simulated network, in virtual time. tests/scenarios uses it.

network.py         Delivers, delays and loses the nodes' messages. Start here.
node.py            A node that runs the real server code, and the requests that a test sends to it.
scheduler.py       The threads of the nodes, as greenlets that take turns.
schedule.py        A random sequence of requests and faults, drawn from one seed.
clients.py         The callers in a schedule. strict_clients.py has those that sell seats.
oracle.py          The simple model with which a schedule compares the counts.
"""
