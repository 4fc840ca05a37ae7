"""Handlers that read many counters at once. counter/reports/totals.py does the arithmetic."""

import csv
import heapq
import io
import re
from dataclasses import asdict
from itertools import islice

from counter.api import parameters, periods
from counter.api.context import (
    Request,
    joining_fields,
    json_response,
    reject_doubted_clock,
    require_joined,
)
from counter.api.counts import READ, wait_until_current
from counter.http.messages import Headers, HttpError, Response, Stream, encode_chunked
from counter.reports.segments import find_segments
from counter.reports.totals import Report, count_kinds

# The query parameters of each route.
REPORT = ("prefix", "window", *READ)
LISTING = (*REPORT, "start", "limit", "order", "format")

DEFAULT_LIMIT = 100
CSV_CHUNK_CHARACTERS = 64 * 1024
# A spreadsheet runs a cell such as =6*7 unless it starts with an apostrophe. Some also split cells
# at semicolons, even within quotes. A name's own apostrophes get one more, so that the client can
# undo this.
BEFORE_FORMULA = re.compile(r"""(?<![^,;])(?=[\s"']*[-+=@\uff0b\uff0d\uff1d\uff20])""")


def list_counts(request: Request) -> Response:
    """GET /counts: return a page of counters by name, the largest counters, or CSV."""
    query = request.query
    if parameters.parse_choice(query, "format", ("json", "csv")) == "csv":
        return _export_csv(request)
    limit = parameters.parse_integer(query, "limit", parameters.MAX_COUNTS) or DEFAULT_LIMIT
    order = parameters.parse_choice(query, "order", ("name", "value"))
    if order == "value" and "start" in query:
        raise HttpError(400, "start requires order=name: values change between pages")
    start = parameters.parse_start(query)

    next_name = None
    if order == "value":
        report, fields = _create_report(request)
        counts = report.largest(limit)
    else:
        if query.keys().isdisjoint(("window", *periods.PERIOD)):
            # Nothing depends on the counters outside this page, so there is no need to copy them.
            report, fields = _create_report(request, start, limit + 1)
        else:
            report, fields = _create_report(request)
        counts = dict(islice(report.totals(start), limit + 1))
        if len(counts) > limit:
            next_name, _ = counts.popitem()
    return json_response({"counts": counts, "next": next_name, **fields})


def sum_counts(request: Request) -> Response:
    """GET /sum: add up the counters with a prefix, window by window."""
    report, fields = _create_report(request)
    return json_response({**report.sum(), **fields})


def list_kinds(request: Request) -> Response:
    """GET /kinds: say which values of `window` match a prefix, and how far back each reaches."""
    app = request.app
    joining = joining_fields(app)
    counters = app.store.copy_counters(_list_prefixes(request))
    return json_response({"kinds": count_kinds(app.pacer.pace(counters)), **joining})


def list_segments(request: Request) -> Response:
    """GET /segments: group the counters with a prefix by the segment in which that prefix ends."""
    app, query = request.app, request.query
    limit = parameters.parse_integer(query, "limit", parameters.MAX_COUNTS) or DEFAULT_LIMIT
    joining = joining_fields(app)
    counters = app.store.copy_counters(_list_prefixes(request))
    segments = find_segments(app.pacer.pace(counters), parameters.parse_prefix(query))
    largest = heapq.nsmallest(limit, segments, key=lambda each: (-each.counters, each.name))
    omitted = len(segments) - len(largest)
    return json_response({"segments": list(map(asdict, largest)), "omitted": omitted, **joining})


def _list_prefixes(request: Request) -> tuple[str, ...]:
    """Return the parts of the request's prefix that the caller may list."""
    return request.grant.readable_under(parameters.parse_prefix(request.query))


def _create_report(
    request: Request, start: str = "", limit: int | None = None
) -> tuple[Report, dict[str, object]]:
    """Return the report that a request asks for, and the fields that say how complete it is."""
    app, query = request.app, request.query
    prefixes = _list_prefixes(request)
    kind = periods.parse_kind(query)
    period = periods.parse_period(query)
    fields = wait_until_current(request) | joining_fields(app)
    counters = app.store.copy_counters(prefixes, start, limit)
    report = Report(counters, kind, period, app.now(), app.pacer.pace)
    if report.has_windows:
        reject_doubted_clock(app)
    if period:
        fields["incomplete"] = report.count_incomplete()
    return report, fields


def _export_csv(request: Request) -> Response:
    """Stream a report as CSV (RFC 4180), framed so that a client notices if it is cut short."""
    if not request.query.keys().isdisjoint(("start", "limit", "order")):
        raise HttpError(400, "CSV has every match in name order: omit start, limit and order")
    require_joined(request.app)  # CSV has no place for the "joining" flag
    report, _ = _create_report(request)
    request.connection.reserve_stream(is_anonymous=not request.grant.token_hash)
    headers: Headers = (("Counter-Incomplete", str(report.count_incomplete())),)
    body = _format_csv(report)
    if request.head.version == "HTTP/1.0":  # nginx's default, which has no chunked encoding
        headers += (("Content-Length", str(sum(map(len, _format_csv(report))))),)
    else:
        headers += (("Transfer-Encoding", "chunked"),)
        body = encode_chunked(body)
    return Response(200, body, headers, "text/csv; charset=utf-8")


def _format_csv(report: Report) -> Stream:
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(["name", "start", "count"])
    for name, rows in report.rows():
        cell = BEFORE_FORMULA.sub("'", name)
        writer.writerows((cell, start, count) for start, count in rows)
        if text.tell() >= CSV_CHUNK_CHARACTERS:
            yield text.getvalue().encode()
            text.seek(0)
            text.truncate()
    yield text.getvalue().encode()
