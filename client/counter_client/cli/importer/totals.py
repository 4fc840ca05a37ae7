"""Recognizes a row that adds up other rows, which an import would count twice.

Spreadsheets put such a row last, SQL's ROLLUP may put it first, and a report may have one below
each section. It has a label such as "Total", and its count equals the sum of the other rows.

A counter can have such a name and count too. So an export puts that name in quotes. Some programs
quote every text with a space, but unlike an export they do not also sort a total among the names.
"""

import re
from typing import NamedTuple

from .cells import quote_cell
from .layout import BadLine

LABEL = re.compile("(grand )?(totals?|sum|all)([ :].*)?", re.IGNORECASE)
EXPORT_HEADER = "name,start,count"


class LabelledRow(NamedTuple):
    """A row whose name could be the label of a total. `position` counts the rows above it."""

    name: str
    amount: int
    line_number: int
    is_quoted: bool
    position: int
    sum_above: int


class TotalFinder:
    """Is shown each row of a file, given the file's first line."""

    def __init__(self, first_line: str) -> None:
        self._may_be_export = first_line.startswith(EXPORT_HEADER)
        self._previous_name = ""
        self._sum = 0
        self._row_count = 0
        self._labelled: list[LabelledRow] = []

    def add(self, name: str, count: int, line_number: int, line: str) -> None:
        if name < self._previous_name:
            self._may_be_export = False
        self._previous_name = name
        if LABEL.fullmatch(name):
            is_quoted = line.startswith('"')
            row = LabelledRow(name, count, line_number, is_quoted, self._row_count, self._sum)
            self._labelled.append(row)
        self._sum += count
        self._row_count += 1

    def refuse_totals(self) -> None:
        """Raise BadLine for the first total. Call this after the last row."""
        section_start, sum_before_section = 0, 0
        for row in self._labelled:
            sums_file = self._row_count > 1 and row.amount == self._sum - row.amount
            has_section = row.position - section_start > 1
            sums_section = has_section and row.amount == row.sum_above - sum_before_section
            if (sums_file or sums_section) and not (row.is_quoted and self._may_be_export):
                raise BadLine(
                    row.line_number,
                    f"the row {quote_cell(row.name)} is a total, since it equals the sum of other"
                    " rows; remove it and, if it is a counter, import it from a file of its own",
                )
            section_start, sum_before_section = row.position + 1, row.sum_above + row.amount
