"""A bound on how deeply the JSON from clients and peers may nest.

The json module recurses in C. Where threads have small stacks, a body such as `[[[[...` crashes
the process instead of raising RecursionError, so the depth has to be checked before parsing.
"""

MAX_DEPTH = 32  # a peer message needs fewer than ten levels

_BRACES_TO_BRACKETS = bytes.maketrans(b"{}", b"[]")
_OTHER_BYTES = bytes(set(range(256)) - set(b'[]{}"'))


def check_nesting(body: bytes) -> None:
    """Raise ValueError if parsing this UTF-8 JSON could recurse more than MAX_DEPTH levels."""
    if body.count(b"[") + body.count(b"{") <= MAX_DEPTH:
        return
    brackets = _extract_brackets(body)
    for _ in range(MAX_DEPTH):
        brackets = brackets.replace(b"[]", b"")  # removes the innermost level
    if brackets:
        raise ValueError("the JSON is nested too deeply, or its brackets do not match")


def _extract_brackets(body: bytes) -> bytes:
    """Return the brackets outside of strings, such as `[[]]` for `{"a]": [1]}`."""
    without_escapes = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    quotes_and_brackets = without_escapes.translate(_BRACES_TO_BRACKETS, _OTHER_BYTES)
    return b"".join(quotes_and_brackets.split(b'"')[::2])
