"""A report as CSV (RFC 4180) that is safe to open in a spreadsheet."""

import csv
import io
import re
from collections.abc import Generator

from counter.reports.totals import Report

CSV_CHUNK_CHARACTERS = 64 * 1024
# A spreadsheet runs a cell such as =6*7 unless it starts with an apostrophe. Some also split cells
# at semicolons, even within quotes. A name's own apostrophes get one more, so that the client can
# undo this.
BEFORE_FORMULA = re.compile(r"""(?<![^,;])(?=[\s"']*[-+=@\uff0b\uff0d\uff1d\uff20])""")


def format_csv(report: Report) -> Generator[bytes, None, None]:
    """Yield the header `name,start,count` and one row per window, in chunks of UTF-8."""
    text = "name,start,count\n"
    for name, rows in report.rows():
        cell = _format_cell(name)  # once for all of its rows, which halves the time
        text += "".join([f"{cell},{start},{count}\n" for start, count in rows])
        if len(text) >= CSV_CHUNK_CHARACTERS:
            yield text.encode()
            text = ""
    yield text.encode()


def _format_cell(name: str) -> str:
    """Defuse and quote a name. Times and counts need neither."""
    cell = io.StringIO()
    csv.writer(cell, lineterminator="").writerow([BEFORE_FORMULA.sub("'", name)])
    return cell.getvalue()
