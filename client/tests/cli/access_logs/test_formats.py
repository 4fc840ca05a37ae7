"""The timestamps of text logs. test_views.py covers the rest of each format."""

from datetime import datetime

import pytest
from counter_client.cli.access_logs.formats import SkippedLine, parse_time


@pytest.mark.parametrize(
    "text",
    [
        "31/Dec/2026:23:59:00 -0800",
        "01/Jan/2027:00:00:00 +0000",
        "29/Feb/2024:12:30:59 +0545",
        "3/MAY/2026:08:00:00 +02:00",
        "03/May/2026:08:00:00 Z",
    ],
)
def test_a_time_is_read_as_strptime_would(text):
    expected = datetime.strptime(text, "%d/%b/%Y:%H:%M:%S %z")
    assert parse_time(text).isoformat() == expected.isoformat()


@pytest.mark.parametrize(
    "text",
    [
        "29/Feb/2026:12:00:00 +0000",
        "31/Dez/2026:23:59:00 +0100",
        "31/Dec/2026:24:00:00 +0000",
        "31/Dec/2026:25:00:00 +0000",
        "31/Dec/2026:23:59:00 +9900",
        "31/Dec/2026:23:59:00",
        "2026-12-31T23:59:00+00:00",
    ],
)
def test_a_line_with_an_invalid_time_is_skipped(text):
    with pytest.raises(SkippedLine, match="the time is not like"):
        parse_time(text)
