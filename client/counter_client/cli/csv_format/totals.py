"""Recognizes a row that adds up other rows, which an import would count twice.

Spreadsheets put such a row last, SQL's ROLLUP may put it first, and a report may have one below
each section. It has a label such as "Total", and a count other than 0 that equals the sum of at
least two other rows.

A counter can have such a name and count too, and its export must load. An export is told apart by
its header, by its names being in order, and by its quotes around the most common labels. Quotes
alone would not do, because some programs quote every text that has a space.
"""

import re
from typing import NamedTuple

from .cells import quote_cell
from .formatting import EXPORT_HEADER
from .layout import BadLine

MIN_SUMMED_ROWS = 2

COMMON_LABEL = re.compile("(grand )?totals?([ :].*)?|(sum|all):?", re.IGNORECASE)
# Also Subtotal, Excel's "east Total", and the missing name of ROLLUP, which MySQL saves as \N.
ANY_LABEL = re.compile(
    rf"{COMMON_LABEL.pattern}|sub-?totals?([ :].*)?|.* (sub-?)?totals?:?|(?-i:NULL|\\N)",
    re.IGNORECASE,
)


class LabelledRow(NamedTuple):
    """A row whose name could be the label of a total. `position` counts the rows above it."""

    name: str
    amount: int
    line_number: int
    is_quoted: bool
    position: int
    sum_above: int


class TotalFinder:
    """Is shown each row of a file, given the file's first line.

    Attributes:
        may_be_export: The file has the header of an export, and so far also its order.
    """

    def __init__(self, first_line: str) -> None:
        self.may_be_export = first_line.startswith(EXPORT_HEADER)
        self._name = ""
        self._name_is_label = False
        self._sum = 0
        self._row_count = 0
        self._labelled: list[LabelledRow] = []

    def add(self, name: str, count: int, line_number: int, line: str) -> None:
        if name != self._name:
            if name < self._name:
                self.may_be_export = False
            self._name = name
            self._name_is_label = bool(ANY_LABEL.fullmatch(name))
        if self._name_is_label:
            is_quoted = line.startswith('"')
            row = LabelledRow(name, count, line_number, is_quoted, self._row_count, self._sum)
            self._labelled.append(row)
        self._sum += count
        self._row_count += 1

    def refuse_totals(self) -> None:
        """Raise BadLine for the first total. Call this after the last row."""
        common = [row for row in self._labelled if COMMON_LABEL.fullmatch(row.name)]
        if self.may_be_export:
            self._refuse_totals_among([row for row in common if not row.is_quoted])
        else:
            self._refuse_totals_among(self._labelled)
            self._refuse_totals_among(common)  # A row such as NULL need not end a section.

    def _refuse_totals_among(self, labelled: list[LabelledRow]) -> None:
        section_start, sum_before_section = 0, 0
        for row in labelled:
            refuse_if_sum(row, self._row_count - 1, self._sum - row.amount)
            refuse_if_sum(row, row.position - section_start, row.sum_above - sum_before_section)
            section_start, sum_before_section = row.position + 1, row.sum_above + row.amount

        if labelled and section_start == self._row_count:  # A grand total leaves out the subtotals.
            unlabelled_sum = self._sum - sum(row.amount for row in labelled)
            refuse_if_sum(labelled[-1], self._row_count - len(labelled), unlabelled_sum)


def refuse_if_sum(row: LabelledRow, other_row_count: int, other_sum: int) -> None:
    """Raise BadLine if a row is the total of some others, given their number and their sum."""
    if other_row_count >= MIN_SUMMED_ROWS and row.amount == other_sum != 0:
        raise BadLine(
            row.line_number,
            f"the row {quote_cell(row.name)} is a total, since it equals the sum of other rows;"
            " remove it and, if it is a counter, import it from a file of its own",
        )
