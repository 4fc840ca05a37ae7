"""The handlers for *reports*, which read many counters at once: listings, rankings and sums.

    GET /counts?prefix=views/                       a page of counters, in name order
    GET /counts?prefix=views/&order=value&last=7    the counters with the largest totals
    GET /counts?prefix=views/&format=csv            every window of every counter; see export.py
    GET /sum?prefix=views/&last=7                   the sum of the counters, window by window

A report may match every counter on the node, so it does not copy them all at once. A Selection
(selection.py) yields a Snapshot of each counter in turn, and the handler keeps only what it needs,
such as the largest totals so far.
"""

import heapq
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import itemgetter

from counter.api import readiness
from counter.api.accuracy import describe_accuracy
from counter.api.reads import COUNT_PARAMETERS, list_windows
from counter.api.reports import export, named_counts
from counter.api.reports.selection import Selection
from counter.api.router import Request
from counter.errors import Invalid
from counter.http.exchange import Response, json_response
from counter.model.names import PLAIN, parse_name
from counter.node.node import Node
from counter.store.snapshots import Snapshot

SUM_PARAMETERS = ("prefix", "match", "window", *COUNT_PARAMETERS)
LISTING_PARAMETERS = (*SUM_PARAMETERS, "by", "start", "limit", "order", "format", "name")

DEFAULT_LIMIT = 100
MAX_LIMIT = 1000


def list_counts(node: Node, request: Request) -> Response:
    """GET /counts: list counters or their groups, by name, by value or as CSV."""
    query = request.query
    if "name" in query:
        return named_counts.read(node, request)
    # --token-file can let a caller without a token read counters by name, but not list them.
    if request.grant.is_anonymous:
        raise request.grant.denial("list counters")

    if query.choice("format", "json", "csv") == "csv":
        return _export_csv(node, request)

    limit = query.integer("limit", low=1, high=MAX_LIMIT) or DEFAULT_LIMIT
    if query.choice("order", "name", "value") == "value":
        return _list_largest(node, request, limit)
    return _list_by_name(node, request, limit)


def sum_counts(node: Node, request: Request) -> Response:
    """GET /sum: add up the counters that match, window by window."""
    selection = Selection(node, request)
    whole = selection.read_sum()

    fields: dict[str, object] = {"total": 0, "counters": 0, "windows": []}
    if whole is not None:
        if whole.suffix.width is not PLAIN:
            fields["windows"] = list_windows(whole, whole.windows, node.store.calendar)
        total = whole.total(whole.windows) or 0
        fields.update(
            total=total, counters=whole.counter_count, **describe_accuracy({whole.counter: total})
        )
    return json_response({**fields, **selection.completeness})


def _list_by_name(node: Node, request: Request, limit: int) -> Response:
    """Return one page of a listing. The client passes its `next` as ?start to get the next page."""
    start = request.query.get("start", "")
    is_group_name = "by" in request.query
    if "@" in start and not is_group_name:
        start = parse_name(start).counter  # Counters are sorted by their canonical names.

    # Read one counter more than the limit. If it exists, its name is where the next page starts.
    selection = Selection(node, request)
    page = dict(islice(_totals(selection.read(start, limit + 1), selection), limit + 1))
    next_name = None
    if len(page) > limit:
        next_name, _ = page.popitem()
    return _page_response(page, selection, next_name=next_name)


def _list_largest(node: Node, request: Request, limit: int) -> Response:
    if "start" in request.query:
        raise Invalid(
            "`start` requires order=name, since values change between pages; raise `limit` instead"
        )

    selection = Selection(node, request)
    largest = heapq.nlargest(limit, _totals(selection.read(), selection), key=itemgetter(1))
    return _page_response(dict(largest), selection, next_name=None)


def _export_csv(node: Node, request: Request) -> Response:
    if request.query.has_any(("start", "limit", "order")):
        raise Invalid("CSV has every match in name order: omit start, limit and order")
    readiness.require_joined(node)  # CSV has no field to warn that the node is still joining.

    selection = Selection(node, request, is_export=True)
    has_estimates = any(suffix.kind.has_estimates for suffix in selection.coverage.suffixes)
    rows = export.format_rows(selection.read(), node.store.calendar, has_exact_column=has_estimates)
    return export.csv_response(rows, request.http.version)


def _totals(snapshots: Iterable[Snapshot], selection: Selection) -> Iterator[tuple[str, int]]:
    """Yield each counter's name and current count.

    If the report has a period, yield the period's total instead, and skip the counters that have no
    writes in the period.
    """
    for snapshot in snapshots:
        total = snapshot.total(snapshot.windows)
        if total is not None or selection.criteria.period is None:
            yield snapshot.counter, total or 0


def _page_response(
    counts: dict[str, int], selection: Selection, *, next_name: str | None
) -> Response:
    accuracy = describe_accuracy(counts)
    return json_response(
        {"counts": counts, "next": next_name, **accuracy, **selection.completeness}
    )
