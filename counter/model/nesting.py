"""Parses JSON from clients and peers, with a limit on how deeply it may be nested.

json.loads() recurses for each bracket until the thread's stack is full, and a thread keeps the
stack that it has touched. So a body of 65,000 brackets would take 8 MB for as long as its
connection stays open. To prevent that, load_json() measures the depth before it parses.
"""

import json
from itertools import accumulate
from typing import Any

MAX_DEPTH = 100  # Valid documents have fewer than ten levels.

# Read as a signed byte, an opening bracket becomes 1, and a closing bracket -1.
BRACKETS_TO_STEPS = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
ALL_BUT_BRACKETS_AND_QUOTES = bytes(byte for byte in range(256) if byte not in b'[{]}"')


def load_json(data: bytes, **options: Any) -> Any:
    """Like json.loads(), but raise ValueError for deep nesting, or for any encoding but UTF-8."""
    if _is_too_deep(data):
        raise ValueError(f"it is nested more than {MAX_DEPTH} levels deep")
    # Given bytes, json.loads() would also accept UTF-16, whose depth we would have misjudged.
    return json.loads(data.decode(), **options)


def _is_too_deep(data: bytes) -> bool:
    r"""Return whether more than MAX_DEPTH arrays and objects are ever open. Takes linear time.

    A loop over the bytes would be slow in Python, so each stage is a bulk operation. Here + is
    the step 1 of an opening bracket, and - is the step -1 of a closing bracket:

        The document                                {"a": [1], "b\"[": {}}
        1. Drop escaped backslashes and quotes.     {"a": [1], "b[": {}}
        2. Keep only the steps and the quotes.      +""+-"+"+--
        3. Drop the strings, with their brackets.   ++-+--
        4. Add up the steps to get each depth.      1 2 1 2 1 0

    After a syntax error the count may be wrong, but json.loads() does not read beyond that error.
    """
    # 1. Afterwards, each remaining quote begins or ends a string.
    if b"\\" in data:
        data = data.replace(b"\\\\", b"").replace(b'\\"', b"")

    # 2. Most documents end here, because they have too few opening brackets to be too deep.
    steps_and_quotes = data.translate(BRACKETS_TO_STEPS, delete=ALL_BUT_BRACKETS_AND_QUOTES)
    if steps_and_quotes.count(1) <= MAX_DEPTH:
        return False

    # 3. Between the quotes, every second piece is a string. Most strings have no bracket and are
    # now empty, so dropping those first leaves far fewer pieces.
    pieces = steps_and_quotes.replace(b'""', b"").split(b'"')
    outside_strings = b"".join(pieces[::2])

    # 4. The cast reads each byte as a signed number.
    steps = memoryview(outside_strings).cast("b")
    return max(accumulate(steps, initial=0)) > MAX_DEPTH
