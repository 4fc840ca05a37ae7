"""POST /increments: a batch of changes, which is applied atomically.

    {"orders": 3, "views@1d": [["2026-12-24", 2], ["1999-01-01", 5]]}

Each name has an amount, or a list of times and amounts, so this batch has three entries. The last
one is too old, and fails the request. With `Prefer: handling=lenient` (RFC 7240), the others count:

    {"id": "...", "counts": {...}, "rejected": [{"entry": 2, "type": "/problems/window-expired"}]}

In place of an amount, a unique counter has a member or a list of them, and any other may have an
object with bounds. If one count would leave its bounds at this node, then no entry counts:

    {"team/7@1h": {"max": 1000}, "user/42@1m": {"max": 10}, "credit/7": {"amount": -30, "min": 0}}

`mode=set` replaces counts instead of adding to them, and `dry_run=true` changes nothing.
"""

from counter.api.params import MAX_AMOUNT, MAX_BATCH, Query, parse_json, parse_time
from counter.api.reads import describe_accuracy
from counter.api.router import Request
from counter.api.writes import CHANGE, CONCERN, Writer, render_result, require_windows
from counter.errors import Invalid, Rejected
from counter.http.exchange import Response, describe_problem, encode_json, json_response
from counter.model.names import PLAIN, parse_name
from counter.model.windows import Calendar, Span
from counter.store.operations import Action, Entry

BATCH = ("at", "mode", "dry_run", *CONCERN)  # its query parameters

Item = tuple[str, object, object]  # the name, time and value of an entry, before they are checked


def write_batch(writer: Writer, request: Request) -> Response:
    """POST /increments: add to several counters, or set them."""
    is_reset = request.query.choice("mode", "add", "set") == "set"
    is_dry_run = request.query.flag("dry_run")
    is_lenient = "handling=lenient" in request.http.headers.get("prefer", "")

    now = writer.clock.time()
    entries, rejections = _parse_entries(writer, request, now, is_reset=is_reset)
    if rejections and not is_lenient:
        raise rejections[min(rejections)]
    if "at" in request.query and not rejections:
        require_windows(entry.name for entry in entries.values())
    action = Action.RESET if is_reset else Action.INCREMENT
    write = writer.new_write(request, action, list(entries.values()), now)
    write.is_batch = True

    fields: dict[str, object] = {"counts": {}}
    if is_lenient:
        if any(entry.bounds for entry in write.entries):
            raise Invalid("a batch with min or max is all or nothing, and so cannot be lenient")
        numbers = list(entries)  # for each entry of the write, its number in the body
        for position, rejection in writer.store.find_rejections(write).items():
            rejections[numbers[position]] = rejection
            if not is_dry_run:
                writer.monitor.record_rejection(rejection)
        write.entries = [entry for number, entry in entries.items() if number not in rejections]
        in_order = sorted(rejections.items())
        fields["rejected"] = [{"entry": n, **describe_problem(error)} for n, error in in_order]
    if is_dry_run:
        writer.store.check(write)
        return json_response(fields)

    result = writer.apply(write, writer.parse_concern(request.query))
    names = [entry.name.text for entry in write.entries]
    counts = dict(zip(names, result.counts, strict=True))
    fields |= {"counts": counts, **describe_accuracy(counts.items())}
    return render_result(fields, result)


def _parse_entries(
    writer: Writer, request: Request, now: float, *, is_reset: bool
) -> tuple[dict[int, Entry], dict[int, Rejected]]:
    """Return the valid entries and the rejected ones, each by their number in the body."""
    grant, zone = request.grant, writer.store.calendar.zone
    default_at, may_write_all = request.query.time("at", zone), "" in grant.write
    entries: dict[int, Entry] = {}
    rejections: dict[int, Rejected] = {}
    for number, (text, time, value) in enumerate(_list_items(request.http.body)):
        try:
            name = parse_name(text)
            if not may_write_all:
                grant.require(grant.may_write(name), f"change {text}")
            at = default_at if time is None else parse_time("the time", str(time), zone)
            if type(value) is int and abs(value) <= MAX_AMOUNT:
                entry = writer.new_entry(name, value, now, at)
            else:
                entry = writer.parse_entry(name, _to_options(value, is_reset), at, now)
            if is_reset and at:
                _require_whole_window(entry, at, writer.store.calendar)
            entries[number] = entry
        except Invalid as error:
            rejections[number] = Invalid(f"{text!r}: {error.detail}")
        except Rejected as rejection:
            rejections[number] = rejection
    return entries, rejections


def _list_items(body: bytes) -> list[Item]:
    """Return a body's entries in order, or raise Invalid if it does not have the right shape."""
    document = parse_json(body)
    items: list[Item] = []
    for text, value in document.items() if isinstance(document, dict) else ():
        if type(value) is not list:
            items.append((text, None, value))
        elif value and all(type(member) is str for member in value):
            items += [(text, None, member) for member in value]
        elif value and all(isinstance(pair, list) and len(pair) == 2 for pair in value):
            items += [(text, time, amount) for time, amount in value]
        else:
            raise Invalid(f"{text!r}: expected an amount, or a list of members or [TIME, AMOUNT]")
    if not 0 < len(items) <= MAX_BATCH:
        raise Invalid(f"the body must be a JSON object of names with 1 to {MAX_BATCH} amounts")
    return items


def _to_options(value: object, is_reset: bool) -> Query:
    """Return a member or an object as the parameters of a single increment, or raise Invalid."""
    if isinstance(value, str) and not is_reset:
        return Query(member=value)
    if isinstance(value, dict) and value and value.keys() <= set(CHANGE) and not is_reset:
        return Query({key: encode_json(number) for key, number in value.items()})
    raise Invalid("the amount must be an integer below 2^53, or an object with amount, min or max")


def _require_whole_window(entry: Entry, at: Span, calendar: Calendar) -> None:
    """Reject an entry that is only a part of its window, such as a day of another time zone."""
    width = entry.name.width
    if width is not PLAIN and calendar.start_of(width, entry.window) != at.first:
        start = calendar.label(width, entry.window)
        raise Invalid(f"to set a window, give the time at which it starts: {start}")
