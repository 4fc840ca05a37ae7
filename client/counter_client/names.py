"""Counter names, such as "orders", "views/home@1d" and "users@1d:unique".

Only the server validates names. The client looks no further than the suffix, which starts at "@"
and gives the width of the counter's windows.
"""

import hashlib
import re
from collections.abc import Collection
from urllib.parse import quote

UNIQUE_SUFFIX = ":unique"
MAX_NAME_BYTES = 256
HASH_DIGITS = 32

# A name cannot contain "@", control characters, line separators or surrogates. The escape
# character "%" is escaped too, so that different texts get different names.
NEEDS_ESCAPING = re.compile(r"[%@\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
ESCAPED_DOT_SEGMENTS = {".": "%2E", "..": "%2E%2E"}

# Proxies normalize these segments out of a URL's path, which turns a//b into a/b and a/../b into b.
UNSTABLE_SEGMENTS = {"", ".", ".."}

# In CSV, a node puts an apostrophe before anything that a spreadsheet would run as a formula.
CELL_START = "(?<![^,;])"  # Some programs split cells at a comma or semicolon even within quotes.
FORMULA = r"""(?=[\s"']*[-+=@\uff0b\uff0d\uff1d\uff20])"""  # one of -+=@, also in full width
BEFORE_FORMULA = re.compile(CELL_START + FORMULA)
FORMULA_ESCAPE = re.compile(f"{CELL_START}'{FORMULA}")


def escape_name(text: str) -> str:
    """Turn any non-empty string, such as a URL path, into a valid counter name.

    Append the window afterwards, because "@" is one of the characters that are escaped:

        escape_name("views/@alice/") + "@1d"  # "views/%40alice/@1d"

    A name longer than 256 bytes is truncated and ends in a hash, so that different strings still
    get different names.
    """
    escaped = NEEDS_ESCAPING.sub(_percent_encode, text)
    segments = [ESCAPED_DOT_SEGMENTS.get(segment, segment) for segment in escaped.split("/")]
    return _shorten("/".join(segments))


def escape_segment(text: str) -> str:
    """Escape any text so that it forms a single segment of a counter name: "a%2Fb" for "a/b"."""
    return escape_name(text).replace("/", "%2F")


def to_url_path(name: str) -> str:
    """Percent-encode a counter name for the path of a URL: "views/caf%C3%A9" for "views/café".

    Slashes stay plain, because Apache by default answers an encoded slash with 404. They are
    encoded only if a proxy could otherwise turn the name into that of another counter.
    """
    is_stable = UNSTABLE_SEGMENTS.isdisjoint(name.split("/"))
    # With surrogateescape, command-line arguments that are not UTF-8 keep their bytes.
    return quote(name, safe="/" if is_stable else "", errors="surrogateescape")


def has_windows(name: str) -> bool:
    """Return True for a name such as "views@1d", and False for a plain counter."""
    return "@" in name


def is_unique(name: str) -> bool:
    """Return True for the name of a unique counter, such as "users@1d:unique"."""
    return name.endswith(UNIQUE_SUFFIX) and has_windows(name)  # "users:unique" is a plain counter.


def common_prefix(names: Collection[str]) -> str:
    """Return the longest prefix of one or more names. The one in os.path is deprecated."""
    # Whatever the first and the last name in sorted order share, the names between them do too.
    first, last = min(names), max(names)
    for index, character in enumerate(first):
        if character != last[index]:
            return first[:index]
    return first


def strip_window(name: str) -> str:
    """Return a name without its window: "views" for "views@1d"."""
    base_name, _, _ = name.partition("@")
    return base_name


def unescape_formulas(cell: str) -> str:
    """Return the counter name in a cell of exported CSV: "a;=6*7" for "a;'=6*7"."""
    return FORMULA_ESCAPE.sub("", cell) if "'" in cell else cell


def _percent_encode(match: re.Match[str]) -> str:
    return quote(match[0], errors="surrogatepass")


def _shorten(name: str) -> str:
    """Replace the end of a name with a hash if the name is too long."""
    encoded = name.encode()
    if len(encoded) <= MAX_NAME_BYTES:
        return name

    digest = hashlib.sha256(encoded).hexdigest()
    suffix = "%~" + digest[:HASH_DIGITS]  # Percent-encoding never produces "%~".
    truncated = encoded[: MAX_NAME_BYTES - len(suffix)]
    return truncated.decode(errors="ignore") + suffix  # This drops a character cut in half.
