"""POST /bulk: many rows with their own times, for imports and for the client's buffer.

    [["orders", null, 3], ["views@1d", "2026-12-24", 2], ["views@1d", "1999-01-01", 5]]

A row is a name, a time and an amount, as in a CSV export. Unlike a batch, this skips the rows that
cannot be counted, and lists them in the response. The others are applied atomically:

    {"id": "...", "rejected": [{"row": 2, "type": "/problems/window-expired", ...}]}

`mode=set` replaces counts instead of adding to them, and `dry_run=true` changes nothing.
"""

from counter.api.access import Grant
from counter.api.concerns import CONFIRMATION
from counter.api.keys import parse_key
from counter.api.monitor import Monitor
from counter.api.params import MAX_BATCH, check_integer, parse_json, parse_time
from counter.api.router import Request
from counter.api.writes import Writer, render_result
from counter.errors import Invalid, Rejected
from counter.http.exchange import Response, describe_problem, encode_json, json_response
from counter.model.calendars import Calendar, Span
from counter.model.names import PLAIN, Name, parse_name
from counter.store.operations import Entry, Write

BULK = ("mode", "dry_run", *CONFIRMATION)  # its query parameters


def write_rows(writer: Writer, monitor: Monitor, request: Request) -> Response:
    """POST /bulk: add or set every row that can be counted, and list the others."""
    rows = parse_json(request.http.body)
    if not isinstance(rows, list) or not 0 < len(rows) <= MAX_BATCH:
        raise Invalid(f"the body must be a JSON array of 1 to {MAX_BATCH} rows")
    is_reset = request.query.choice("mode", "add", "set") == "set"
    is_dry_run = request.query.flag("dry_run")
    writer.lifecycle.require_writable(needs_counts=is_reset, needs_clock=True)
    now = writer.clock.time()

    names, entries, rejections = _parse_rows(writer, rows, request.grant, now, is_reset=is_reset)
    write = Write(list(entries.values()), now)
    if entries and "idempotency-key" in request.http.headers:
        # A retry must find the key even if the time has made the first row valid since.
        name, ttl_s = names[0], writer.default_ttl_s
        write.key = parse_key(request, name, [is_reset, rows], now=now, default_ttl_s=ttl_s)

    row_numbers = list(entries)
    for position, rejection in writer.store.find_rejections(write).items():
        rejections[row_numbers[position]] = rejection
        if not is_dry_run:
            monitor.record_rejection(rejection)
    write.entries = [entry for number, entry in entries.items() if number not in rejections]
    rejected = _describe(rejections)
    if is_dry_run:
        return json_response({"rejected": rejected})

    change = writer.store.reset if is_reset else writer.store.increment
    result, confirmation = writer.apply(change, write, request.query)
    return render_result(f'"rejected": {encode_json(rejected)}', result, confirmation)


def _parse_rows(
    writer: Writer, rows: list[object], grant: Grant, now: float, *, is_reset: bool
) -> tuple[list[Name], dict[int, Entry], dict[int, Rejected]]:
    """Return the permitted names, and by row number the valid entries and the rejections."""
    names, entries, rejections = [], {}, {}
    for number, row in enumerate(rows):
        try:
            name, at, amount = _parse_row(row, writer.calendar)
            if not grant.may_write(name):
                raise grant.refusal(f"change {name.text}")
            names.append(name)
            entry = writer.new_entry(name, amount, at, now)
            if is_reset and at:
                _require_whole_window(entry, at, writer.calendar)
            entry.row = number
            entries[number] = entry
        except Rejected as rejection:
            rejections[number] = rejection
    return names, entries, rejections


def _parse_row(row: object, calendar: Calendar) -> tuple[Name, Span | None, int]:
    match row:
        case [str(text), None | str() | int() | float() as time, amount]:
            at = None if time is None else parse_time("the time", str(time), calendar.zone)
            return parse_name(text), at, check_integer("the amount", amount)
    raise Invalid("a row must be [NAME, TIME, AMOUNT], where TIME may be null")


def _require_whole_window(entry: Entry, at: Span, calendar: Calendar) -> None:
    """Reject a row that is only a part of its window, such as a day of another time zone."""
    width = entry.name.width
    if width is not PLAIN and calendar.start_of(width, entry.window) != at.first:
        start = calendar.label(width, entry.window)
        raise Invalid(f"to set a window, give the time at which it starts: {start}")


def _describe(rejections: dict[int, Rejected]) -> list[dict[str, object]]:
    return [{"row": row, **describe_problem(rejections[row])} for row in sorted(rejections)]
