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
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(["name", "start", "count"])
    for name, rows in report.rows():
        cell = BEFORE_FORMULA.sub("'", name)
        writer.writerows((cell, start, count) for start, count in rows)
        if text.tell() >= CSV_CHUNK_CHARACTERS:
            yield text.getvalue().encode()
            text.seek(0)
            text.truncate()
    yield text.getvalue().encode()
