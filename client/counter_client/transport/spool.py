"""Holds a large download until it is complete, in temporary files if possible."""

import contextlib
import io
import tempfile
from collections.abc import Iterable, Iterator
from typing import IO

# Each piece gets a file of its own, so a full disk affects only the pieces that do not fit. And as
# the pieces are read back, their space becomes free for the output, which may be on the same disk.
PIECE_BYTES = 8 * 1024 * 1024
BUFFER_BYTES = 1024  # Each open file would otherwise take 128 KiB.


def spool(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Consume all the pieces now, and return an iterator that yields them again."""
    with contextlib.ExitStack() as stack:
        files = [stack.enter_context(_store(piece)) for piece in pieces]
        return _read_back(files, stack.pop_all())


def _store(piece: bytes) -> IO[bytes]:
    """Return a temporary file with the piece, or else a file in memory."""
    if len(piece) < PIECE_BYTES:
        return io.BytesIO(piece)  # This is the last piece, and in a small download the only one.

    try:
        with contextlib.ExitStack() as stack:
            file = stack.enter_context(tempfile.TemporaryFile(buffering=BUFFER_BYTES))
            file.write(piece)
            file.seek(0)  # This also flushes, and so finds out whether the disk is full.
            stack.pop_all()
            return file
    except (
        OSError
    ):  # The temporary folder is missing, read-only or full, or too many files are open.
        return io.BytesIO(piece)


def _read_back(files: list[IO[bytes]], cleanup: contextlib.ExitStack) -> Iterator[bytes]:
    with cleanup:
        for file in files:
            with file:
                piece = file.read()
            yield piece
