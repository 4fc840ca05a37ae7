"""Tells a node's result from a response that another program has sent in the node's place.

A gateway may answer with a 200 of its own, such as a maintenance page or a login form, so the
status proves nothing. A special header would not help, since gateways strip and add headers. So
the body decides: it must have the fields that a node sends for that route, to every token. Other
fields and the formatting are ignored, because some gateways serialize the JSON anew.
"""

from .messages import Request, Response

CSV_HEADER = b"name,start,count"


def is_node_result(request: Request, response: Response) -> bool:
    """Return whether a response has the body that a node sends after carrying out the request.

    The result is False for every response to a route that is not listed here.
    """
    if request.is_export:
        return response.body.startswith(CSV_HEADER)

    match request.route, response.fields:
        case "GET /watch/...", _:
            return response.stream is not None
        case (
            ("POST /increment/..." | "POST /reset/...", {"id": str(), "name": _})
            | ("DELETE /count/...", {"id": str(), "name": _})
            # An increment that only tests a bound has no id, and so looks like a read.
            | ("GET /count/..." | "POST /increment/...", {"name": _, "count": _})
            | ("POST /increments", {"counts": dict() | []})  # A gateway in PHP turns {} into [].
            | ("GET /counts", {"counts": dict()})
            | ("POST /events", {"events": [{"status": _}, *_]})  # The request has `events` too.
            | ("GET /sum", {"total": _, "counters": _})
            | ("GET /time", {"time": _, "local": _})
            | ("GET /permissions", {"read": _, "write": _})
            | ("GET /peers", {"self": _, "peers": _})
            | ("POST /peers/...", {"state": "left"})
            | ("GET /healthz", {"status": "alive"})
            | ("GET /readyz", {"alone": _})
        ):
            return True
    return False
