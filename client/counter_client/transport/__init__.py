"""Gets a request to a node, and its response back. A call passes through the first four modules.

transport.py  Applies the call's options to the request.
failover.py   Tries one node after another until the request succeeds.
node.py       Makes one attempt at one node, and tracks the node's health.
results.py    Turns the response into a return value or an exception.
origin.py     Tells a node's result from a gateway's own response.
messages.py   Requests and responses.
clock.py      Estimates the cluster's time.
settings.py   Server URLs and credentials.
tokens.py     Finds the API token, and follows its file through a rotation.
tls.py        Loads the TLS certificates, and again once they have changed.
discovery.py  Checks that the listed nodes form one cluster.
spool.py      Holds a large download until it is complete.
"""
