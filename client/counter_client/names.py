"""Counter names, window boundaries and batch sizes, as the server defines them."""

import calendar
import hashlib
import json
import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote

MAX_NAME_BYTES = 256
MAX_BATCH_NAMES = 1000
MAX_BODY_BYTES = 63 * 1024  # nodes accept 64 KiB
DEFAULT_KEEP = 60

UNIT_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 7 * 86_400}
FIRST_MONDAY = -3 * 86_400  # weeks start on Monday, but the Unix epoch was a Thursday

WINDOW_SUFFIX = re.compile(r"([1-9][0-9]{0,7})(mo|[smhdw])(?::([1-9][0-9]{0,3}))?")
NEEDS_ESCAPING = re.compile(r"[%@\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
DOT_SEGMENTS = {".": "%2E", "..": "%2E%2E"}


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


@dataclass(frozen=True)
class WindowSpec:
    """The part of a name after "@": `keep` past windows, each `width` times `unit` long."""

    width: int
    unit: str
    keep: int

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


def window_spec(name: str) -> WindowSpec | None:
    """Return a counter's window specification, or None if it has no valid one."""
    return _parse_suffix(name.partition("@")[2])


@lru_cache
def _parse_suffix(suffix: str) -> WindowSpec | None:
    match = WINDOW_SUFFIX.fullmatch(suffix)
    if match is None:
        return None
    width, unit, keep = match.groups()
    return WindowSpec(int(width), unit, int(keep or DEFAULT_KEEP))


def split_batch(
    amounts: Mapping[str, int], include: Mapping[str, int] = {}
) -> Iterator[dict[str, int]]:
    """Split a batch into parts that each fit in one request and begin with `include`.

    The split is deterministic, so a retry produces the same parts.
    """
    initial_size = sum(_entry_size(name, amount) for name, amount in include.items())
    part = dict(include)
    size = initial_size
    for name, amount in sorted(amounts.items()):
        entry_size = _entry_size(name, amount)
        if part and (len(part) == MAX_BATCH_NAMES or size + entry_size > MAX_BODY_BYTES):
            yield part
            part = dict(include)
            size = initial_size
        part[name] = amount
        size += entry_size
    if amounts:
        yield part


def _entry_size(name: str, amount: int) -> int:
    return len(f"{json.dumps(name)}: {amount}, ")
