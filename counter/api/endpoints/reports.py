"""The handlers that read many counters at once: listings, rankings, sums and CSV."""

import heapq
import re
from collections.abc import Iterator
from functools import cache
from itertools import islice

from counter.api.endpoints.selection import SELECTION, Selection, only_width, select
from counter.api.reads import Reader, describe_accuracy, describe_period
from counter.api.router import Request
from counter.crdt.uniques import MAX_EXACT
from counter.errors import Invalid
from counter.http.exchange import Response, json_response
from counter.model.calendars import MAX_TIME, Calendar
from counter.model.names import PLAIN, parse_name
from counter.store.snapshots import combine

# The query parameters of each route.
SUM = SELECTION
LISTING = (*SELECTION, "by", "start", "limit", "order", "format")

DEFAULT_LIMIT = 100
MAX_LIMIT = 1000
CSV_ROWS_PER_CHUNK = 1000
# A spreadsheet runs a cell such as =6*7 unless it starts with an apostrophe. Some also split cells
# at semicolons, even within quotes. A name's own apostrophes get one more, so that the client can
# undo this.
BEFORE_FORMULA = re.compile(r"""(?<![^,;])(?=[\s"']*[-+=@\uff0b\uff0d\uff1d\uff20])""")


def list_counts(reader: Reader, request: Request) -> Response:
    """GET /counts: return a page of counters or groups by name, the largest ones, or CSV."""
    query = request.query
    if query.choice("format", "json", "csv") == "csv":
        return _export_csv(reader, request)
    limit = query.integer("limit", 1, MAX_LIMIT) or DEFAULT_LIMIT
    next_counter = None
    if query.choice("order", "name", "value") == "value":
        if "start" in query:
            raise Invalid("start requires order=name: values change between pages")
        selection = select(reader, request)
        page = heapq.nlargest(limit, selection.totals(), key=lambda pair: pair[1])
    else:
        start = query.get("start", "")
        start = parse_name(start).counter if "@" in start and "by" not in query else start
        selection = select(reader, request, start, limit + 1)
        page = list(islice(selection.totals(), limit + 1))
        if len(page) > limit:  # the extra counter begins the next page
            next_counter, _ = page.pop()
    fields = {"counts": dict(page), "next": next_counter, **describe_accuracy(page)}
    return json_response(fields | selection.completeness)


def sum_counts(reader: Reader, request: Request) -> Response:
    """GET /sum: add up the counters that match, window by window."""
    selection = select(reader, request)
    snapshots = selection.snapshots
    width = only_width(snapshots) if snapshots else PLAIN
    totals = [total for _, total in selection.totals()]
    fields: dict[str, object] = {"total": sum(totals), "counters": len(totals), "windows": []}
    if width is not PLAIN:
        windows = selection.windows or snapshots[0].current
        whole = combine(snapshots[0].counter, snapshots, kept=windows)
        fields |= describe_period(whole, windows, reader.calendar)
    return json_response(fields | selection.completeness)


# CSV


def _export_csv(reader: Reader, request: Request) -> Response:
    if not request.query.keys().isdisjoint(("start", "limit", "order")):
        raise Invalid("CSV has every match in name order: omit start, limit and order")
    reader.lifecycle.require_joined()  # CSV has no place for the "joining" flag
    chunks = _in_chunks(_format_csv(select(reader, request), reader.calendar))
    # HTTP/1.0, which nginx uses by default, needs a length to tell that a body is complete.
    body = chunks if request.http.version == "1.1" else b"".join(chunks)
    return Response(body, content_type="text/csv; charset=utf-8")


def _format_csv(selection: Selection, calendar: Calendar) -> Iterator[str]:
    format_start = cache(calendar.label)
    has_uniques = any(snapshot.width.is_unique for snapshot in selection.snapshots)
    yield "name,start,count,exact\n" if has_uniques else "name,start,count\n"
    for snapshot in selection.snapshots:
        cell, width = _to_cell(snapshot.counter), snapshot.width
        everything = range(snapshot.kept.start, MAX_TIME)  # a client may have written ahead
        for window, count in snapshot.by_window(selection.windows or everything).items():
            start = "" if width is PLAIN else format_start(width, window)
            exact = ",false" if width.is_unique and count > MAX_EXACT else ",true"
            yield f"{cell},{start},{count}{exact if has_uniques else ''}\n"


def _to_cell(counter: str) -> str:
    cell = BEFORE_FORMULA.sub("'", counter)
    if "," in cell or '"' in cell:
        return '"' + cell.replace('"', '""') + '"'
    return cell


def _in_chunks(lines: Iterator[str]) -> Iterator[bytes]:
    while chunk := "".join(islice(lines, CSV_ROWS_PER_CHUNK)):
        yield chunk.encode()
