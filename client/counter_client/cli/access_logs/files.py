"""Reads the lines of plain or gzipped access logs, for `counter import-log`."""

import contextlib
import gzip
import os
import zlib
from collections.abc import Generator, Iterable, Iterator, Sequence
from typing import IO

import click

from ..output import Stop, read_with_progress

MAX_LINE_BYTES = 128 * 1024  # A visitor can cause a longer line, so that is skipped, not refused.
MAX_BYTES_WITHOUT_LINE_BREAK = 4 * 1024**3
NULS = bytes(MAX_LINE_BYTES)
# The first bytes of gzip, bzip2, xz, Zstandard and ZIP.
COMPRESSED = (b"\x1f\x8b", b"BZh", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"PK\x03\x04")
TOO_LONG = b""  # This stands in for a line that is too long. No real line is empty.


def read_logs(paths: Sequence[str]) -> Generator[str | None, None, None]:
    """Yield the lines of several logs, or stop if a log is damaged or overlaps another.

    A line of more than MAX_LINE_BYTES is yielded as None.
    """
    # Overlapping logs would count the same views twice. If two logs overlap, one of them contains
    # the other's first line. So collect the first lines, and then watch for them while reading.
    numbers_by_first_line = {}
    for number, path in enumerate(paths):
        if os.path.isfile(path):  # Skip pipes, which can be read only once.
            with stop_if_damaged(path), open(path, "rb") as file:
                if first_line := next(filter(bytes.strip, split_lines(file, path)), None):
                    numbers_by_first_line[first_line.rstrip()] = number

    for number, path in enumerate(paths):
        with stop_if_damaged(path), open_log(path) as log:
            for index, line in enumerate(log):
                if index == 0 and line.startswith(COMPRESSED):  # All its lines would be skipped.
                    problem = f"{describe_path(path)} is compressed"
                    advice = "unpack it or, if it is gzip, end its name in .gz"
                    raise Stop(f"{problem}; {advice}")
                other = numbers_by_first_line.get(line.rstrip(), number)
                if other != number:
                    problem = f"{path} overlaps {paths[other]}; give only one of them"
                    raise Stop(problem)
                yield None if line == TOO_LONG else line.decode("utf-8-sig", errors="replace")


@contextlib.contextmanager
def stop_if_damaged(path: str) -> Iterator[None]:
    """Raise `Stop` if the block reads a truncated or corrupt gzip file."""
    try:
        yield
    except (EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise Stop(f"{path} is damaged: {error}") from None


@contextlib.contextmanager
def open_log(path: str) -> Iterator[Iterable[bytes]]:
    """Yield the lines of a plain or gzipped file, with a progress bar. "-" is standard input."""
    with click.open_file(path, "rb") as file:
        lines = split_lines(file, path)
        with read_with_progress(lines, file, f"Reading {describe_path(path)}") as tracked_lines:
            yield tracked_lines


def split_lines(file: IO[bytes], path: str) -> Iterator[bytes]:
    """Yield the lines of an open log, or TOO_LONG. Stop if a line does not end at all.

    NULs before a line are dropped. logrotate's `copytruncate` empties a log while the web server
    has it open. If the server then writes at its old position, all that came before reads as NULs.
    """
    stream = gzip.open(file) if path.endswith(".gz") else file
    line = b""
    bytes_read = 0  # since the last line break
    while piece := stream.readline(MAX_LINE_BYTES):
        bytes_read += len(piece)
        if bytes_read > MAX_BYTES_WITHOUT_LINE_BREAK:
            problem = (
                f"{describe_path(path)} has gigabytes without a line break; check that it is a log"
            )
            raise Stop(problem)

        # The comparison with NULS is many times as fast as stripping them.
        if len(line) <= MAX_LINE_BYTES and piece != NULS:
            line = (line + piece).lstrip(b"\0")
        if piece.endswith(b"\n"):
            yield line if len(line) <= MAX_LINE_BYTES else TOO_LONG
            line = b""
            bytes_read = 0
    if line:
        yield line if len(line) <= MAX_LINE_BYTES else TOO_LONG


def describe_path(path: str) -> str:
    return "standard input" if path == "-" else os.path.basename(path)
