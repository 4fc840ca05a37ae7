"""Text and JSON log formats."""

import json
import logging
import sys

import pytest

from counter.process.logs import JsonFormatter, TextFormatter

TIME = 1_700_000_000.25  # 2023-11-14, 22:13:20.250 UTC


def make_record(message, *arguments, **options):
    record = logging.LogRecord(
        "counter.peers", logging.INFO, __file__, 1, message, arguments, None, **options
    )
    record.created = TIME
    record.msecs = 250
    return record


def test_text_timestamps_are_utc():
    line = TextFormatter().format(make_record("peer lost: addr=%s", "h1:1"))
    assert line == "2023-11-14T22:13:20.250Z INFO counter.peers: peer lost: addr=h1:1"


@pytest.mark.quick
def test_control_characters_are_escaped():
    """Unescaped line breaks would let clients and peers forge log lines."""
    line = TextFormatter().format(make_record("path=%s", "/\r\n2023\u2028\x1b[1m"))
    assert line.endswith(r"path=/\r\n2023\u2028\x1b[1m")


@pytest.mark.quick
def test_json_has_one_object_per_message():
    record = make_record("peer lost: addr=%s silent_s=%.1f %s", "h1:1", 2.04, "more")
    assert json.loads(JsonFormatter().format(record)) == {
        "time": "2023-11-14T22:13:20.250Z",
        "level": "info",
        "logger": "counter.peers",
        "message": "peer lost: addr=h1:1 silent_s=2.0 more",
    }


def test_json_keeps_a_traceback_on_one_line():
    record = make_record("failed")
    try:
        raise ValueError("a bug")
    except ValueError:
        record.exc_info = sys.exc_info()
    line = JsonFormatter().format(record)
    assert "\n" not in line
    assert "ValueError: a bug" in json.loads(line)["exception"]
