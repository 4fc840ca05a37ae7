"""The command writes names as the server's export does, although they share no code."""

import itertools

import pytest
from counter_client.cli.csv_format.cells import parse_name
from counter_client.cli.csv_format.formatting import format_cell
from counter_client.cli.csv_format.layout import split

from counter.api.reports.export import _escape_name, _quote

PARTS = [*"a ,;:\"'=+-\ufeff\uff1d", "Total", "totals", "grand ", "Sum", "all", "NULL"]
NAMES = ["".join(parts) for parts in itertools.product(["", *PARTS], PARTS, ["", *PARTS])]


@pytest.mark.quick
def test_a_name_is_quoted_as_in_an_export():
    assert [name for name in NAMES if format_cell(name) != _quote(_escape_name(name))] == []


def test_a_written_name_is_read_unchanged():
    assert [parse_name(split(format_cell(name), ",")[0]) for name in NAMES] == NAMES
