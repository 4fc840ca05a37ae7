"""Formats results as Markdown tables, and replaces their previous versions in the docs."""

import os
import platform
import re
import sqlite3
from collections.abc import Mapping
from datetime import date
from pathlib import Path

from loads import Result, Table
from processes import ROOT
from tabulate import tabulate

PAGE = ROOT / "benchmarks/README.md"


def describe_setup(details: Mapping[str, float | str]) -> Table:
    """Return what a reader needs to know to repeat a run: the machine, and further `details`."""
    values = {
        "Machine": f"{platform.machine()}, {os.cpu_count()} cores",
        "Software": f"Python {platform.python_version()}, SQLite {sqlite3.sqlite_version}",
        **details,
        "Date": str(date.today()),
    }
    return {label: {"Value": value} for label, value in values.items()}


def format_cell(value: Result | float | str) -> str:
    """Return a cell's text. Fractions are rounded to two significant digits."""
    if isinstance(value, str):
        return value
    if isinstance(value, Result):
        return f"{format_cell(value.per_second)}/s (p99 {format_cell(value.p99_ms)} ms)"
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def format_table(title: str, table: Table) -> str:
    """Return a table as Markdown, with `title` in its first cell."""
    columns = list(next(iter(table.values())))
    rows = [[label, *(format_cell(row[each]) for each in columns)] for label, row in table.items()]
    alignment = ["left"] + ["right"] * len(columns)
    return tabulate(rows, [title, *columns], "pipe", colalign=alignment, disable_numparse=True)


def find_table(path: Path, title: str) -> str:
    """Return the Markdown table with `title` in its first cell, or exit if there is none."""
    match = re.search(rf"^\| {re.escape(title)} +\|.*(\n\|.*)+", path.read_text(), re.MULTILINE)
    if not match:
        raise SystemExit(f"{path} has no table whose first cell is {title!r}")
    return match[0]


def replace_table(path: Path, title: str, table: Table) -> None:
    """Replace the table with `title` in its first cell in a Markdown file."""
    previous = find_table(path, title)
    path.write_text(path.read_text().replace(previous, format_table(title, table)))
