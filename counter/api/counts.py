"""Handlers that read counters."""

import threading
import time
from collections.abc import Iterator

from counter.api import parameters
from counter.api.handlers import JSON, AppContext, format_json
from counter.api.parameters import Query
from counter.crdt.identifiers import Dot
from counter.crdt.windows import parse_series
from counter.http.http1 import HttpError, Request, format_response_head, stopping

EVENT_INTERVAL_S = 0.1  # at least, between two events of a stream
CHECK_INTERVAL_S = 1.0  # between two checks whether a window, the client or its token has gone
COMMENT_INTERVAL_S = 15.0  # proxies close a stream that is silent for longer
MAX_ADDRESSES = 5  # in one message
MAX_LATEST = 7  # values of each counter in the history of all: those of the last minute


def read_count(node: AppContext, _: Request, query: Query, name: str) -> bytes:
    """Return the value of a counter: GET /count/NAME."""
    last = parameters.parse_last(query, name)
    after = parameters.parse_after(query)
    fresh = parameters.parse_choice(query, "fresh", ("false", "true", "active"))
    timeout_s = parameters.parse_timeout(query, ("after", "fresh"))
    if after:
        if fresh != "false":
            raise HttpError(
                400, "send after or fresh, not both: a fresh read has all earlier increments"
            )
        wait_for_increments(node, after, timeout_s)
    asked = {}
    if fresh != "false":
        asked["nodes"] = ask_all_nodes(node, timeout_s, without_lost=fresh == "active")
    return format_json(describe_counter(node, name, last) | asked)


def wait_for_increments(node: AppContext, dots: list[Dot], timeout_s: float) -> None:
    """Wait until this node holds some increments.  Raises HttpError if one does not arrive."""
    if not node.waiters.wait(lambda: all(map(node.counter.has_applied, dots)), timeout_s):
        detail = "this node has not received that increment within the timeout"
        raise refuse_late(node, detail, cause="not-arrived")


def ask_all_nodes(node: AppContext, timeout_s: float, without_lost: bool) -> int:
    """Get all increments that other nodes have counted until now.

    Returns the number of nodes.  Raises HttpError if some of them cannot be asked.
    """
    if node.cluster.joining.waits_for:
        detail = "this node has not joined yet, so it does not know all nodes"
        raise HttpError(503, detail, cause="not-ready")
    answers = node.cluster.ask_all(timeout_s, without_lost)
    if answers.lost:
        addresses = ", ".join(answers.lost[:MAX_ADDRESSES])
        detail = f"peers are lost, such as {addresses}; fresh=active reads without them"
        raise refuse_late(node, detail, cause="peers-lost")
    if answers.late:
        addresses = ", ".join(answers.late[:MAX_ADDRESSES])
        raise refuse_late(
            node, f"peers did not answer in time, such as {addresses}", cause="peers-late"
        )
    return answers.nodes


def refuse_late(node: AppContext, detail: str, cause: str) -> HttpError:
    """Return the answer to a request that has waited in vain."""
    if node.waiters.is_closed:
        return stopping()
    return HttpError(504, detail, cause=cause)


def describe_counter(node: AppContext, name: str, last: int | None) -> dict[str, object]:
    """Return the fields about a counter.  For a series, `last` windows are described too."""
    now = node.now()
    if "@" not in name:
        return {"name": name, "count": node.counter.value(name, now)}
    windows = []
    for start_s, value in node.counter.windows(name, last or 1, now):
        start = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start_s))
        windows.append((start, value))
    start, count = windows[-1]
    series = parse_series(name)
    index = series.index_at(now)
    window = {"start": start, "seconds": series.start_of(index + 1) - series.start_of(index)}
    fields: dict[str, object] = {"name": name, "count": count, "window": window}
    if last is not None:
        fields["total"] = sum(count for _, count in windows)
        fields["windows"] = windows
    return fields


def list_counts(node: AppContext, _: Request, query: Query, __: str) -> bytes:
    """Return a page of counters, or the largest ones: GET /counts."""
    prefix = parameters.parse_prefix(query)
    limit = parameters.parse_integer(query, "limit", parameters.MAX_COUNTS) or 100
    order = parameters.parse_choice(query, "order", ("name", "value"))
    next_name = None
    if order == "value":
        if "start" in query:
            raise HttpError(
                400, "start needs the order by name, because values change between pages"
            )
        values = node.counter.list_largest(prefix, limit, node.now())
    else:
        start = query.get("start", "")
        if "start" in query:
            parameters.check_name(start)
        values, next_name = node.counter.list_by_name(prefix, start, limit, node.now())
    return format_json({"counts": values, "next": next_name})


def read_history(node: AppContext, _: Request, __: Query, name: str) -> bytes:
    """Return the values of a counter in the last hour, and some of all: GET /history/NAME."""
    history = node.chart_values.values
    latest = {other: values[-MAX_LATEST:] for other, values in history.items()}
    fields = {"values": history.get(name, ()), "sum": history.get("", ()), "latest": latest}
    return format_json(fields)


def watch(node: AppContext, request: Request, _: Query, name: str) -> Iterator[bytes]:
    """Yield the value of a counter after each change, as server-sent events: GET /watch/NAME.

    Yields b"" when there is nothing to send, so that the server can check the connection.
    """
    # Without the second header, nginx would collect the events and send them late.
    headers = [("Cache-Control", "no-store"), ("X-Accel-Buffering", "no")]
    yield format_response_head(200, "text/event-stream", headers)
    changed = threading.Event()
    sent_fields = None
    sent_at = 0.0  # by time.monotonic()
    try:
        # The token file can change while the stream is open.
        while not node.waiters.is_closed and node.tokens.find_grant(request):
            # Subscribe before reading the value, or a change between the two would be missed.
            node.counter.subscribe(changed.set)
            fields = describe_counter(node, name, last=None)
            event = b""
            if fields != sent_fields:
                event = f"data: {JSON.encode(fields)}\n\n".encode()
            elif time.monotonic() > sent_at + COMMENT_INTERVAL_S:
                event = b":\n\n"
            yield event
            if event:
                sent_fields = fields
                sent_at = time.monotonic()
            time.sleep(EVENT_INTERVAL_S)
            changed.wait(CHECK_INTERVAL_S)
            changed.clear()
    finally:
        node.counter.unsubscribe(changed.set)
