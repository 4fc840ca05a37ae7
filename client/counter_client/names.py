"""Counter names, window boundaries and batch sizes, as the server defines them."""

import calendar
import hashlib
import json
import re
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote

from .times import DAY_S

MAX_NAME_BYTES = 256
MAX_BATCH_NAMES = 1000
MAX_BODY_BYTES = 63 * 1024  # nodes accept 64 KiB
DEFAULT_KEEP = 60  # also the retention of any counter that is listed without a KEEP
DEFAULT_DAILY_KEEP = 400

UNIT_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": DAY_S, "w": 7 * DAY_S}
FIRST_MONDAY = -3 * DAY_S  # weeks start on Monday, but the Unix epoch was a Thursday

WINDOW_SUFFIX = re.compile(r"([1-9][0-9]{0,7})(mo|[smhdw])(?::([1-9][0-9]{0,3}))?")
NEEDS_ESCAPING = re.compile(r"[%@\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
DOT_SEGMENTS = {".": "%2E", "..": "%2E%2E"}

CELL_START = r"(?<![^,;])"  # some spreadsheets split cells at semicolons, even within quotes
FORMULA = r"""(?=[\s"']*[-+=@\uff0b\uff0d\uff1d\uff20])"""  # including the full-width signs
BEFORE_FORMULA = re.compile(f"{CELL_START}{FORMULA}")
FORMULA_ESCAPE = re.compile(f"{CELL_START}'{FORMULA}")


def escape_name(text: str) -> str:
    """Turn any non-empty string, such as a URL path or an email address, into a valid name.

    "@", "%", control characters and the segments "." and ".." are percent-encoded. Names over
    256 bytes are truncated and end in a hash, so different inputs remain different counters.
    Escape the whole name, then append the window:

        escape_name("views/@alice/") + "@1d"  # "views/%40alice/@1d"
    """
    name = NEEDS_ESCAPING.sub(lambda match: quote(match[0], errors="surrogatepass"), text)
    name = "/".join(DOT_SEGMENTS.get(segment, segment) for segment in name.split("/"))
    encoded = name.encode()
    if len(encoded) <= MAX_NAME_BYTES:
        return name
    suffix = f"%~{hashlib.sha256(encoded).hexdigest()[:32]}"
    return encoded[: MAX_NAME_BYTES - len(suffix)].decode(errors="ignore") + suffix


def escape_formulas(name: str) -> str:
    """Add apostrophes so that no spreadsheet runs part of a name: "a;=6*7" becomes "a;'=6*7"."""
    return BEFORE_FORMULA.sub("'", name)


def unescape_formulas(cell: str) -> str:
    """Return the name in a cell of CSV, without the apostrophes that `escape_formulas` adds."""
    return FORMULA_ESCAPE.sub("", cell)


@dataclass(frozen=True)
class WindowSpec:
    """The part of a name after "@": windows that are `width` times `unit` long.

    `keep` is the number of past windows to retain, or None if the name does not say.
    """

    width: int
    unit: str
    keep: int | None

    @property
    def kind(self) -> str:
        """The width with its unit, such as "1d"."""
        return f"{self.width}{self.unit}"

    @property
    def default_keep(self) -> int:
        """The retention of a new counter whose name does not give one."""
        return DEFAULT_DAILY_KEEP if self.kind == "1d" else DEFAULT_KEEP

    @property
    def is_whole_days(self) -> bool:
        """Whether every date falls in a single window."""
        return self.unit in ("d", "w", "mo")

    def start(self, timestamp: float, shift: int = 0) -> int:
        """Return the start of the window `shift` windows after the one at a Unix time."""
        if self.unit == "mo":
            date = time.gmtime(timestamp)
            months_since_epoch = (date.tm_year - 1970) * 12 + date.tm_mon - 1
            index = months_since_epoch // self.width
            years, month = divmod((index + shift) * self.width, 12)
            return calendar.timegm((1970 + years, month + 1, 1, 0, 0, 0))
        origin = FIRST_MONDAY if self.unit == "w" else 0
        seconds = self.width * UNIT_SECONDS[self.unit]
        index = int((timestamp - origin) // seconds)
        return origin + (index + shift) * seconds

    def oldest_start(self, now: float) -> int:
        """Return the start of the oldest window that is still retained."""
        return self.start(now, shift=-(self.keep or DEFAULT_KEEP))


def window_spec(name: str) -> WindowSpec | None:
    """Return a counter's window specification, or None if it has no valid one."""
    return _parse_suffix(name.partition("@")[2])


def series_name(name: str) -> str:
    """Return what all spellings of a counter share: "visits@1h" for "visits@60m:400"."""
    spec = window_spec(name)
    return f"{name.partition('@')[0]}@{spec.kind}" if spec else name


@lru_cache
def _parse_suffix(suffix: str) -> WindowSpec | None:
    match = WINDOW_SUFFIX.fullmatch(suffix)
    if match is None:
        return None
    width, unit, keep = int(match[1]), match[2], int(match[3]) if match[3] else None
    if unit in ("s", "m", "h"):
        seconds = width * UNIT_SECONDS[unit]
        unit = next(larger for larger in "dhms" if seconds % UNIT_SECONDS[larger] == 0)
        width = seconds // UNIT_SECONDS[unit]
    return WindowSpec(width, unit, keep)


def split_batch(amounts: Mapping[str, int]) -> Iterator[dict[str, int]]:
    """Split a batch into parts that each fit in one request. A retry gives the same parts."""
    return pack_batches(sorted(amounts.items()), reserved={})


def pack_batches(
    amounts: Iterable[tuple[str, int]], reserved: Mapping[str, int]
) -> Iterator[dict[str, int]]:
    """Pack (name, amount) pairs into requests, in order, leaving room for `reserved` in each."""
    max_names = MAX_BATCH_NAMES - len(reserved)
    max_size = MAX_BODY_BYTES - (len(json.dumps(reserved)) if reserved else 0)
    batch: dict[str, int] = {}
    size = 0
    for name, amount in amounts:
        entry_size = len(json.dumps({name: amount}))
        if batch and (len(batch) == max_names or size + entry_size > max_size):
            yield batch
            batch, size = {}, 0
        batch[name] = amount
        size += entry_size
    if batch:
        yield batch
