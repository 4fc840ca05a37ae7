"""Reads a file for `import` or `diff`, with a progress bar, warnings and errors."""

from typing import TextIO

import click

from ..failures import Stop
from ..output import read_with_progress, warn
from .cells import quote_cell
from .reading import Table, read_lines, read_table

CSV_FILE = click.File(encoding="utf-8-sig")


def read_file(file: TextIO, *, label: str = "") -> Table:
    """Return the contents of a file, or stop if they are unclear. `label` begins each message."""
    try:
        with read_with_progress(read_lines(file), file, "Reading") as lines:
            table = read_table(lines)
    except Stop as error:
        raise Stop(f"{label}{error}") from None
    except UnicodeError:
        raise Stop(f"{label}the file must be CSV in UTF-8; save it in that encoding") from None

    # The last count may have been cut from 1500 to 15. But some programs end a whole file so too.
    if table.unfinished_line:
        line = quote_cell(table.unfinished_line)
        warn(f"{label}the last line has no line break; check that it is not cut off: {line}")
    return table
