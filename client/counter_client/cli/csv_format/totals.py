"""Recognizes a row that adds up other rows, which an import would count twice.

Spreadsheets put such a row last, SQL's ROLLUP may put it first, and a report may have one below
each section. It has a label such as "Total", and a count other than 0 that equals the sum of at
least two other rows.

A counter can have such a name and count too, and its export must load. So a file is not searched
if it may be an export: it has an export's header, its names are in order, no row is repeated, and
the most common labels are in quotes.
"""

import re
from typing import NamedTuple

from .cells import quote_cell
from .formatting import QUOTED_LABEL
from .layout import BadLine

MIN_SUMMED_ROWS = 2

# This includes Excel's "east Total", and the missing name of ROLLUP, which MySQL saves as \N.
LABEL = re.compile(
    r"(grand |sub-?)?totals?([ :].*)?|(sum|all):?|.* (sub-?)?totals?:?|(?-i:NULL|\\N)",
    re.IGNORECASE,
)
# These begin labels such as "All regions", but as often a name such as "All Saints".
VAGUE_PREFIXES = ("all ", "sum ")


class LabelledRow(NamedTuple):
    """A row whose name could be the label of a total. `position` counts the rows above it."""

    name: str
    amount: int
    line_number: int
    position: int
    sum_above: int


class TotalFinder:
    """Is shown each row of a file.

    Attributes:
        row_count: How many rows it has seen.
        has_export_names: The names are in order, and the labels are quoted, as in an export.
    """

    def __init__(self) -> None:
        self.row_count = 0
        self.has_export_names = True
        self._name = ""
        self._name_is_label = False
        self._sum = 0
        self._rows: list[LabelledRow] = []

    def add(self, name: str, count: int, line_number: int, line: str) -> None:
        if name != self._name:
            needs_quotes = QUOTED_LABEL.match(name)
            if name < self._name or (needs_quotes and not line.startswith('"')):
                self.has_export_names = False
            self._name = name
            self._name_is_label = bool(needs_quotes or LABEL.fullmatch(name))
        if self._name_is_label:
            self._rows.append(LabelledRow(name, count, line_number, self.row_count, self._sum))
        self._sum += count
        self.row_count += 1

    def refuse_totals(self) -> None:
        """Raise BadLine for the first total. Call this after the last row."""
        labelled = [row for row in self._rows if LABEL.fullmatch(row.name)]
        self._refuse_totals_among(labelled)
        # A row such as NULL need not end a section, so look again with only the common labels.
        self._refuse_totals_among([row for row in labelled if QUOTED_LABEL.match(row.name)])

        # A vague label marks a total only in the last row, and if no other row has that name.
        named_like_last = [row for row in self._rows if row.name == self._name]
        if len(named_like_last) == 1 and self._name.lower().startswith(VAGUE_PREFIXES):
            [last] = named_like_last
            refuse_if_sum(last, last.position, last.sum_above)

    def _refuse_totals_among(self, labelled: list[LabelledRow]) -> None:
        section_start, sum_before_section = 0, 0
        for row in labelled:
            refuse_if_sum(row, self.row_count - 1, self._sum - row.amount)
            refuse_if_sum(row, row.position - section_start, row.sum_above - sum_before_section)
            section_start, sum_before_section = row.position + 1, row.sum_above + row.amount

        if labelled and section_start == self.row_count:  # A grand total leaves out the subtotals.
            unlabelled_sum = self._sum - sum(row.amount for row in labelled)
            refuse_if_sum(labelled[-1], self.row_count - len(labelled), unlabelled_sum)


def refuse_if_sum(row: LabelledRow, other_row_count: int, other_sum: int) -> None:
    """Raise BadLine if a row is the total of some others, given their number and their sum."""
    if other_row_count >= MIN_SUMMED_ROWS and row.amount == other_sum != 0:
        raise BadLine(
            row.line_number,
            f"the row {quote_cell(row.name)} is a total, since it equals the sum of other rows;"
            " remove it and, if it is a counter, import it from a file of its own",
        )
