"""The checksum of an entry in the data file: a CRC-32 of its text and its blob, if any."""

import zlib

from counter.errors import FailedCheck


def compute(text: str, blob: bytes = b"") -> int:
    return zlib.crc32(text.encode() + blob)


def verify(crc: object, text: object, blob: object = b"") -> None:
    """Raise FailedCheck for a damaged entry, whose columns may even have other types."""
    if not isinstance(text, str) or not isinstance(blob, bytes) or crc != compute(text, blob):
        raise FailedCheck("wrong checksum")
