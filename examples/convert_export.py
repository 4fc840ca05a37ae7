"""Convert a CSV export of 3.1 for version 4. docs/guides/migrating.md has the steps.

    python examples/convert_export.py < old.csv > new.csv
    python examples/convert_export.py --keep < old.csv

The first command removes :KEEP from the names. The second prints the retention rules that keep
every window for at least as long as 3.1 did.
"""

import argparse
import csv
import re
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timezone

HEADER = ["name", "start", "count"]

# In 3.1, a name looks like "orders", "views@1d" or "views@1d:400", where 400 is the KEEP.
OLD_NAME = re.compile(r"(?P<name>[^@]+(?:@(?P<width>\w+))?)(?::(?P<keep>\d+))?")
DEFAULT_KEEP = 60  # 3.1 omits :KEEP from a name only if the counter retains this many windows.

# The rate limiter and `counter import` of 3.1 kept their own state in counters with these names.
INTERNAL_NAME = re.compile(r"limits:|(.*\W)?\.imports/")


@dataclass(frozen=True)
class OldRow:
    """A row of the export from 3.1.

    Attributes:
        name: The counter's name, without :KEEP.
        width: The width of the counter's windows, such as "1d", or None for a plain counter.
        keep: How many windows 3.1 retained.
    """

    name: str
    start: str
    count: str
    width: str | None
    keep: int


def main() -> None:
    parser = argparse.ArgumentParser(description="Convert a CSV export of 3.1 for version 4.")
    parser.add_argument("--keep", action="store_true", help="print the retention rules instead")
    options = parser.parse_args()

    sys.stdin.reconfigure(encoding="utf-8")
    sys.stdout.reconfigure(encoding="utf-8")

    rows = read_export(sys.stdin)
    if options.keep:
        print_retention_rules(rows)
    else:
        print_converted_rows(rows)


def read_export(lines: Iterable[str]) -> list[OldRow]:
    """Parse an export, leaving out zero counts and internal counters."""
    reader = csv.reader(lines)
    if next(reader, None) != HEADER:
        sys.exit("the input is not an export; did `counter export` fail?")

    rows = []
    for old_name, start, count in reader:
        if count == "0" or INTERNAL_NAME.match(old_name):
            continue

        parts = OLD_NAME.fullmatch(old_name)
        keep = int(parts["keep"] or DEFAULT_KEEP)
        row = OldRow(name=parts["name"], start=start, count=count, width=parts["width"], keep=keep)
        rows.append(row)
    return rows


def print_retention_rules(rows: list[OldRow]) -> None:
    """Print a value for --keep, such as "@1d=400,@1h=60", with the longest KEEP of each width."""
    keep_by_width: dict[str, int] = {}
    for row in rows:
        if row.width:
            longest_so_far = keep_by_width.get(row.width, 0)
            keep_by_width[row.width] = max(longest_so_far, row.keep)

    rules = [f"@{width}={keep}" for width, keep in sorted(keep_by_width.items())]
    print(",".join(rules))


def print_converted_rows(rows: list[OldRow]) -> None:
    """Print the rows as CSV for `counter import`."""
    converted = [[row.name, convert_start(row), row.count] for row in rows]

    writer = csv.writer(sys.stdout, lineterminator="\n")
    writer.writerow(HEADER)
    writer.writerows(sorted(converted))


def convert_start(row: OldRow) -> str:
    """Return the start of a row's window in a form that works with any --time-zone."""
    if row.width is None:
        return row.start

    start = datetime.fromisoformat(row.start.replace("Z", "+00:00"))
    is_whole_days = row.width.endswith(("d", "w", "mo"))
    if is_whole_days:
        return start.date().isoformat()
    return start.astimezone(timezone.utc).isoformat()


if __name__ == "__main__":
    main()
