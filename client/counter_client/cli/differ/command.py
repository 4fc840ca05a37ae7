"""The options of `counter diff`, and the order of its steps."""

from typing import TextIO

import click

from ...names import is_unique
from ..csv_format.files import CSV_FILE, read_file
from ..csv_format.formatting import EXPORT_HEADER, format_row
from ..csv_format.reading import Table
from ..failures import Stop
from ..memory import holds_many_rows
from ..output import excerpt, print_bytes, warn
from .matching import RowKey, to_counts
from .overlaps import find_overlap


@click.command()
@click.argument("before", type=CSV_FILE)
@click.argument("after", type=CSV_FILE)
@click.option(
    "--missing",
    type=click.Choice(["zero", "keep"]),
    help="Whether the rows that only BEFORE has become 0, or stay as they are.",
)
@holds_many_rows
def diff(before: TextIO, after: TextIO, missing: str | None) -> None:
    """Print AFTER minus BEFORE, as CSV that `import --add` loads.

    To correct an import, give the imported file as BEFORE, and its replacement as AFTER. One of
    them may be -, for standard input. This needs no node.
    """
    if before.name == after.name == "<stdin>":
        raise click.UsageError("only one of the files can be -; save the other one first")

    old_table, new_table = read_file(before, label="BEFORE: "), read_file(after, label="AFTER: ")
    # The output spells these rows as plain instants, so `import` could not refuse them any more.
    if new_table.midnights.are_ambiguous and not old_table.midnights.first_event_line:
        raise Stop(f"AFTER: {new_table.midnights.describe_ambiguity()}")
    warn_of_unique_counters(old_table, new_table)
    old = to_counts(old_table, new_table)
    new = to_counts(new_table, old_table)

    absent = [key for key, count in old.items() if count and key not in new]
    if absent and not missing:
        raise Stop(
            f"rows that only BEFORE has: {len(absent):,}, such as {describe(absent[0])}",
            "add --missing zero to subtract them, or --missing keep to leave them as they are",
        )
    if missing == "zero":
        new.update(dict.fromkeys(absent, 0))
    elif absent and (key := find_overlap(absent, old, new, new_table)):
        raise Stop(
            f"AFTER's {describe(key)} may be the sum of a window with other rows in BEFORE",
            "make the change in a full copy of BEFORE, and compare that with --missing zero",
            "rows that are only new need no diff; load them with `import --add --key NAME`",
        )

    changed = sorted(key for key, count in new.items() if count != old.get(key, 0))
    lines = [format_row(*key, new[key] - old.get(key, 0)) for key in changed]
    print_bytes("".join([f"{EXPORT_HEADER}\n", *lines]).encode())
    warn(f"rows that differ: {len(changed):,}")


def warn_of_unique_counters(*tables: Table) -> None:
    names = {name for table in tables for name, _start in table.amounts}
    if unique_names := set(filter(is_unique, names)):
        warn(
            f"unique counters left out, since CSV lacks their members: {len(unique_names):,},"
            f" such as {excerpt(min(unique_names))}"
        )


def describe(key: RowKey) -> str:
    return excerpt(",".join(filter(None, key)))
