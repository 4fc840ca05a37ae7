"""Summarizes coverage by folder, since a line for each file would fill several screens."""

import io
from collections import defaultdict
from pathlib import Path

import coverage


def format_summary(root):
    """Return the lines of a table of the coverage that the last test run in `root` has saved."""
    measurement = coverage.Coverage()
    measurement.load()
    files = measurement.get_data().measured_files()
    if not files:
        return []  # A run that was interrupted has saved nothing.

    files_by_part = defaultdict(list)
    for file in files:
        files_by_part[find_part(Path(file).relative_to(root))].append(file)

    lines = []
    for part, its_files in [*sorted(files_by_part.items()), ("TOTAL", list(files))]:
        percent = measurement.report(its_files, file=io.StringIO())
        lines.append(f"{part:<24}{percent:>4.0f}%")
    return lines


def find_part(path):
    """Return the row for a source file: a package such as counter/api, or a top-level file."""
    if len(path.parts) == 2:
        return f"{path.parts[0]}/*.py"
    return "/".join(path.parts[:2])
