"""Turns an unsuccessful response into the exception that says whether the request was counted.

The section "Errors and retries" of the client's README shows the same rules as a table.
"""

from http import HTTPStatus

from ..errors import CounterError, MayHaveCounted, NotSafeYet, OutOfBounds, Refused, Unreachable
from .messages import Request, Response

# A response with any other content type, such as an HTML error page, comes from a proxy.
NODE_CONTENT_TYPES = ("application/", "text/csv", "text/event-stream")


def check_response(request: Request, response: Response) -> None:
    """Raise a `CounterError` unless the response reports success."""
    if is_from_node(response):
        status = response.status
        if status == HTTPStatus.OK:
            if response.fields.get("joining"):
                raise Unreachable("still joining the cluster")
            return

        # The caller needs the list of skipped entries, even if `acks` or `durable` timed out.
        if status == HTTPStatus.ACCEPTED and request.is_lenient:
            return

    error = create_error(response)
    error.status = response.status
    error.type = response.fields.get("type", "")
    error.detail = describe_problem(response)
    error.node_time = response.fields.get("time")
    error.retry_after = parse_retry_after(response)
    raise error


def create_error(response: Response) -> CounterError:
    """Return an exception of the right class for an unsuccessful response."""
    status = response.status
    problem_type = response.fields.get("type")
    detail = describe_problem(response)

    if status == HTTPStatus.ACCEPTED and is_from_node(response):
        return create_not_safe_yet(response)
    if status == HTTPStatus.REQUEST_TIMEOUT:
        return Unreachable(detail)
    if status == HTTPStatus.SERVICE_UNAVAILABLE and is_from_node(response):
        return Unreachable(detail)
    if problem_type == "/problems/out-of-bounds":
        return create_out_of_bounds(response)
    if problem_type == "/problems/peers-dead":
        return Refused(detail)
    if 300 <= status < 500 or status == HTTPStatus.INSUFFICIENT_STORAGE:
        return Refused(detail)
    return MayHaveCounted(detail)


def create_not_safe_yet(response: Response) -> NotSafeYet:
    fields = response.fields
    progress = [f"{name}={fields[name]}" for name in ("acks", "durable") if name in fields]

    error = NotSafeYet(f"counted, but not yet safe: {' '.join(progress)}")
    error.count = fields.get("count", 0)
    return error


def create_out_of_bounds(response: Response) -> OutOfBounds:
    fields = response.fields

    error = OutOfBounds(f"{fields.get('name')}: {describe_problem(response)}")
    error.name = fields.get("name", "")
    error.count = fields.get("count", 0)
    return error


def is_from_node(response: Response) -> bool:
    """Return whether a response was written by a node rather than by a proxy."""
    return response.content_type.startswith(NODE_CONTENT_TYPES)


def describe_problem(response: Response) -> str:
    """Return the node's explanation, or else a status line such as "502 Bad Gateway"."""
    return response.fields.get("detail") or f"{response.status} {response.reason}"


def parse_retry_after(response: Response) -> float:
    """Return how many seconds the Retry-After header asks the client to wait."""
    value = response.headers.get("Retry-After", "")
    if value.isdecimal():
        return float(value)
    return 0.0  # The header is missing, or a proxy has sent a date, which the client ignores.
