"""The methods of `Counters` that read many windows or many counters at once."""

import abc
import csv
import io
from collections.abc import Iterator
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from .names import (
    DEFAULT_KEEP,
    MAX_NAME_BYTES,
    WindowSpec,
    series_name,
    unescape_formulas,
    window_spec,
)
from .results import Sum
from .times import Time, parse_timestamp
from .transport.node import Request, Response, log

if TYPE_CHECKING:
    from typing_extensions import Unpack  # in `typing` from Python 3.11

PAGE_SIZE = 1000  # the maximum number of counters that a node lists in one response
PERIOD_OPTIONS = ("at", "last", "start", "end")


class ReadOptions(TypedDict, total=False):
    """The keyword arguments that every read takes. `Counters.count` describes them."""

    at: Time | None
    last: int | None
    start: Time | None
    end: Time | None
    fresh: bool | Literal["active"]
    after: str
    deadline: float | None


class Reports(abc.ABC):
    """Reports over a period. They take the keyword arguments of `Counters.count`.

    `window` limits a report to the counters of one width, such as "1d", or with "none" to plain
    counters. It is required where different kinds would be added up or ranked over a period.

    A report raises `Refused` rather than return a wrong number: if a bound of the period cuts
    through a window, or if the period starts before the longest retention among the matches. If
    only some matches do not reach back that far, it logs a warning. A counter whose windows have
    all expired no longer exists, and is left out without one.
    """

    @abc.abstractmethod
    def _read(self, request: Request, **options: "Unpack[ReadOptions]") -> Response:
        """Send a read with the given options."""

    @abc.abstractmethod
    def _read_counter(self, name: str, **options: "Unpack[ReadOptions]") -> Response:
        """Send a read of one counter with the given options."""

    def windows(
        self, name: str, last: int | None = None, **options: Any
    ) -> list[tuple[datetime, int]]:
        """Return (UTC start, count) for each window of a counter such as "visits@1h".

        The oldest window comes first. Without a period, all retained windows are returned.
        Takes the keyword arguments of `count`.
        """
        options["last"] = last
        if any(options.get(option) is not None for option in PERIOD_OPTIONS):
            return self._read_windows(name, options)
        spec = self._find_spec(name, **options)
        windows = self._read_windows(name, options | {"last": (spec.keep or DEFAULT_KEEP) + 1})
        if spec.is_whole_days:  # east of UTC, the next window may have been written already
            current_start, _ = windows[-1]
            next_start = spec.start(current_start.timestamp(), shift=1)
            ahead = self._read_windows(name, options | {"at": next_start})
            windows += [(start, count) for start, count in ahead if count]
        return windows

    def top(
        self,
        prefix: str = "",
        limit: int = 10,
        *,
        window: str | None = None,
        **options: "Unpack[ReadOptions]",
    ) -> list[tuple[str, int]]:
        """Return (name, count) for the largest counters with a prefix, up to 1,000.

        The arguments and counts are as for `counts`.
        """
        query = {"prefix": prefix, "window": window, "limit": limit, "order": "value"}
        response = self._read(_report("/counts", query), **options)
        warn_if_incomplete(response)
        return list(response.json["counts"].items())

    def counts(
        self, prefix: str = "", *, window: str | None = None, **options: "Unpack[ReadOptions]"
    ) -> Iterator[tuple[str, int]]:
        """Yield (name, count) for every counter with a prefix, sorted by name.

        With a period, a count is the sum over that period, and counters that have no window in
        it are left out. `window` selects one width, such as "1d", or plain counters ("none").
        Takes the keyword arguments of `count`. Each thousand counters are read separately.
        """
        query = {"prefix": prefix, "window": window, "limit": PAGE_SIZE}
        while True:
            response = self._read(_report("/counts", query), **options)
            if "start" not in query:
                warn_if_incomplete(response)
            yield from response.json["counts"].items()
            if response.json["next"] is None:
                return
            query["start"] = response.json["next"]

    def sum(
        self, prefix: str = "", *, window: str | None = None, **options: "Unpack[ReadOptions]"
    ) -> Sum:
        """Add up the counters that `counts` lists, in total and window by window."""
        response = self._read(_report("/sum", {"prefix": prefix, "window": window}), **options)
        warn_if_incomplete(response)
        fields = response.json
        return Sum(
            total=fields["total"],
            counters=fields["counters"],
            windows=_parse_windows(fields.get("windows", [])),
            incomplete=fields.get("incomplete", 0),
        )

    def rows(
        self, prefix: str = "", *, window: str | None = None, **options: "Unpack[ReadOptions]"
    ) -> Iterator[tuple[str, datetime | None, int]]:
        """Return (name, UTC start, count) for each written window of the counters with a prefix.

        Without a period, there is a row for every retained window, and one whose start is None
        for every plain counter. The arguments are as for `counts`.

        All rows are from one moment, and are downloaded before this returns. A download may
        outlast the deadline while data keeps arriving; one that is cut short is retried.
        """
        query = {"prefix": prefix, "window": window, "format": "csv"}
        response = self._read(_report("/counts", query), **options)
        warn_if_incomplete(response)
        rows = csv.reader(io.TextIOWrapper(io.BytesIO(response.body), "utf-8", newline=""))
        next(rows)  # the header
        return (
            (unescape_formulas(name), parse_timestamp(start) if start else None, int(count))
            for name, start, count in rows
        )

    def _read_windows(self, name: str, options: dict[str, Any]) -> list[tuple[datetime, int]]:
        fields = self._read_counter(name, **options).json
        if "windows" in fields:
            return _parse_windows(fields["windows"])
        return _parse_windows([(fields["window"]["start"], fields["count"])])  # a read with `at`

    def _find_spec(self, name: str, **options: "Unpack[ReadOptions]") -> WindowSpec:
        """Return a counter's width and actual retention, however its name is spelled."""
        series = series_name(name)
        listed = (each for each, _ in self.counts(series[:MAX_NAME_BYTES], **options))
        spec = window_spec(next((each for each in listed if series_name(each) == series), name))
        if spec is None:
            raise ValueError(f"{name!r} has no windows; a windowed counter is named like NAME@1d")
        return spec


def _report(path: str, query: dict[str, Any]) -> Request:
    return Request("GET", path, query, is_report=True)


def _parse_windows(windows: list[tuple[str, int]]) -> list[tuple[datetime, int]]:
    return [(parse_timestamp(start), count) for start, count in windows]


def warn_if_incomplete(response: Response) -> None:
    """Log a warning if a read may lack counts that have expired."""
    if incomplete := response.json.get("incomplete"):
        log.warning("some counters do not retain the whole period: counters=%d", incomplete)
