"""Convert a CSV export of 3.1 for 4.0. docs/guides/migrating.md has the steps.

    python examples/convert_export.py < old.csv > new.csv
    python examples/convert_export.py --keep < old.csv

The first command removes :KEEP from the names. The second prints the retention rules that keep
every window for at least as long as 3.1 did.
"""

import argparse
import csv
import re
import sys
from datetime import datetime, timezone

NAME = re.compile(r"(?P<counter>[^@]+(?:@(?P<width>\w+))?)(?::(?P<keep>\d+))?")
UNLISTED_KEEP = 60  # 3.1 lists a name without :KEEP only if that is its retention
BOOKKEEPING = re.compile(r"limits:|(.*\W)?\.imports/")  # of 3.1's rate limiter and `counter import`


def to_any_zone(start: str, width: str) -> str:
    """Spell a window's start so that it does not depend on the nodes' --time-zone."""
    moment = datetime.fromisoformat(start.replace("Z", "+00:00"))
    if width.endswith(("d", "w", "mo")):
        return moment.date().isoformat()
    return moment.astimezone(timezone.utc).isoformat()


def main() -> None:
    parser = argparse.ArgumentParser(description="Convert a CSV export of 3.1 for 4.0.")
    parser.add_argument("--keep", action="store_true", help="print the retention rules instead")
    options = parser.parse_args()
    sys.stdin.reconfigure(encoding="utf-8")
    sys.stdout.reconfigure(encoding="utf-8")

    lines = csv.reader(sys.stdin)
    header = next(lines, None)
    if header != ["name", "start", "count"]:
        sys.exit("the input is not an export; did `counter export` fail?")

    rows, keeps = [], {}
    for name, start, count in lines:
        if count == "0" or BOOKKEEPING.match(name):
            continue
        counter, width, keep = NAME.fullmatch(name).groups()
        if width:
            keeps[width] = max(keeps.get(width, 0), int(keep or UNLISTED_KEEP))
            start = to_any_zone(start, width)
        rows.append([counter, start, count])

    if options.keep:
        print(",".join(f"@{width}={keep}" for width, keep in sorted(keeps.items())))
    else:
        csv.writer(sys.stdout, lineterminator="\n").writerows([header, *sorted(rows)])


if __name__ == "__main__":
    main()
