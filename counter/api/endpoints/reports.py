"""Handlers that read many counters at once. counter/reports does the arithmetic."""

import heapq
from dataclasses import asdict
from itertools import islice

from counter.api import parameters, periods
from counter.api.read_concern import ReadBarrier, parse_read_concern
from counter.api.readiness import Readiness
from counter.api.reads import COUNT
from counter.api.router import Request
from counter.http.messages import Headers, HttpError, Response, json_response
from counter.http.streams import encode_chunked
from counter.reports.csv_export import format_csv
from counter.reports.pacing import Pacer
from counter.reports.segments import find_segments
from counter.reports.totals import Report, count_kinds
from counter.store import CounterStore

# The query parameters of each route.
REPORT = ("prefix", "window", *COUNT)
LISTING = (*REPORT, "start", "limit", "order", "format")

DEFAULT_LIMIT = 100


class Reports:
    """The handlers. They slow down while clients are incrementing."""

    def __init__(self, store: CounterStore, barrier: ReadBarrier, readiness: Readiness) -> None:
        self._store = store
        self._barrier = barrier
        self._readiness = readiness
        self._pacer = Pacer(lambda: store.accepted)

    def list_counts(self, request: Request) -> Response:
        """GET /counts: return a page of counters by name, the largest counters, or CSV."""
        query = request.query
        if parameters.parse_choice(query, "format", ("json", "csv")) == "csv":
            return self._export_csv(request)
        limit = parameters.parse_integer(query, "limit", parameters.MAX_COUNTS) or DEFAULT_LIMIT
        order = parameters.parse_choice(query, "order", ("name", "value"))
        if order == "value" and "start" in query:
            raise HttpError(400, "start requires order=name: values change between pages")
        start = parameters.parse_start(query)

        next_name = None
        if order == "value":
            report, fields = self._create_report(request)
            counts = report.largest(limit)
        else:
            if query.keys().isdisjoint(("window", *periods.PERIOD)):
                # Nothing depends on the counters outside this page, so they need not be copied.
                report, fields = self._create_report(request, start, limit + 1)
            else:
                report, fields = self._create_report(request)
            counts = dict(islice(report.totals(start), limit + 1))
            if len(counts) > limit:
                next_name, _ = counts.popitem()
        return json_response({"counts": counts, "next": next_name, **fields})

    def sum_counts(self, request: Request) -> Response:
        """GET /sum: add up the counters with a prefix, window by window."""
        report, fields = self._create_report(request)
        return json_response({**report.sum(), **fields})

    def list_kinds(self, request: Request) -> Response:
        """GET /kinds: list the values of `window` under a prefix, and their retention."""
        joining = self._barrier.wait(None).to_fields()
        counters = self._store.copy_counters(_list_prefixes(request))
        return json_response({"kinds": count_kinds(self._pacer.pace(counters)), **joining})

    def list_segments(self, request: Request) -> Response:
        """GET /segments: group the counters under a prefix by their next segment."""
        query = request.query
        limit = parameters.parse_integer(query, "limit", parameters.MAX_COUNTS) or DEFAULT_LIMIT
        joining = self._barrier.wait(None).to_fields()
        counters = self._store.copy_counters(_list_prefixes(request))
        segments = find_segments(self._pacer.pace(counters), parameters.parse_prefix(query))
        largest = heapq.nsmallest(limit, segments, key=lambda each: (-each.counters, each.name))
        fields = {"segments": list(map(asdict, largest)), "omitted": len(segments) - len(largest)}
        return json_response(fields | joining)

    def _create_report(
        self, request: Request, start: str = "", limit: int | None = None
    ) -> tuple[Report, dict[str, object]]:
        """Return the requested report, and the fields that say how complete it is."""
        query = request.query
        prefixes = _list_prefixes(request)
        kind = periods.parse_kind(query)
        period = periods.parse_period(query)
        fields = self._barrier.wait(parse_read_concern(query, request.grant)).to_fields()
        counters = self._store.copy_counters(prefixes, start, limit)
        report = Report(counters, kind, period, self._readiness.now(), self._pacer.pace)
        if report.has_windows:
            self._readiness.reject_doubted_clock()
        if period:
            fields["incomplete"] = report.count_incomplete()
        return report, fields

    def _export_csv(self, request: Request) -> Response:
        """Stream a report as CSV, framed so that a client notices if it is cut short."""
        if not request.query.keys().isdisjoint(("start", "limit", "order")):
            raise HttpError(400, "CSV has every match in name order: omit start, limit and order")
        self._readiness.require_joined()  # CSV has no place for the "joining" flag
        report, _ = self._create_report(request)
        request.connection.reserve_stream(is_anonymous=not request.grant.token_hash)
        headers: Headers = (("Counter-Incomplete", str(report.count_incomplete())),)
        body = format_csv(report)
        if request.head.version == "HTTP/1.0":  # nginx's default, which has no chunked encoding
            headers += (("Content-Length", str(sum(map(len, format_csv(report))))),)
        else:
            headers += (("Transfer-Encoding", "chunked"),)
            body = encode_chunked(body)
        return Response(200, body, headers, "text/csv; charset=utf-8")


def _list_prefixes(request: Request) -> tuple[str, ...]:
    """Return the parts of the request's prefix that the caller may list."""
    return request.grant.readable_under(parameters.parse_prefix(request.query))
