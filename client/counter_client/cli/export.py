"""`counter export`, which prints counts as CSV."""

import os
from itertools import chain
from pathlib import Path
from typing import Any

import click

from ..client import Counters
from .base import ReportCommand, by_option
from .failures import ExitStatus, fail
from .output import print_bytes, show_progress, warn


@click.command(cls=ReportCommand)
@by_option
def export(counters: Counters, prefix: str, **options: Any) -> None:
    """Print counters as CSV, with a row for each window. If that fails, print nothing."""
    with show_progress("Downloading"):
        pieces = iter(counters.export_in_pieces(prefix, **options))
    first_piece = next(pieces, b"")
    has_rows = first_piece.count(b"\n") > 1
    # Catch `counter export counts.csv`, where the user has mistaken PREFIX for an output file.
    looks_like_file = prefix.lower().endswith(".csv") and os.path.isdir(Path(prefix).parent)
    # An export also has no rows if its options, such as a period, exclude the existing counters.
    if looks_like_file and not has_rows and not any(counters.counts(prefix)):
        fail(ExitStatus.USAGE, "no counter has this PREFIX; to write a file, put > before its name")

    has_unique_counters = first_piece.startswith(b"name,start,count,exact")
    for piece in chain([first_piece], pieces):
        print_bytes(piece)  # Bytes keep their line endings, even on Windows.

    if has_unique_counters:
        warn("unique counts cannot be imported from CSV; to copy them, use a backup")
