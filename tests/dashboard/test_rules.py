"""Runs the tables in rules/ with `node --test`. They check the rules that need no browser."""

import json
import os
from pathlib import Path

import pytest

from counter.model.names import DAY_S, parse_suffix
from counter.model.windows import Calendar
from tests.helpers import run_program

pytestmark = pytest.mark.heavy

RULES = Path(__file__).parent / "rules"

FIRST_DAY = 20_819  # 1 January 2027, in days since 1970
DAYS = range(FIRST_DAY, FIRST_DAY + 1461)
WIDTHS = [
    f"{size}{unit}"
    for unit, largest in [("d", 366), ("w", 52), ("mo", 12)]
    for size in range(1, largest + 1)
]


def run_table(name, **variables):
    command = ["node", "--import", "./setup.mjs", "--test", "--test-isolation=none"]
    run_program(*command, f"{name}.test.mjs", cwd=RULES, env=os.environ | variables)


@pytest.mark.parametrize("name", ["addresses", "catchup", "gateways", "poller"])
def test_pure_rules(name):
    run_table(name)


def test_filter_finds_the_right_counters(noon, node):
    run_table("filter", COUNTER_URL=node.url)


def list_starts(width_text):
    """Return when the node's windows start, in milliseconds, from long before DAYS until after."""
    calendar = Calendar("UTC")
    width = parse_suffix(width_text).width
    first = calendar.window_at(width, (DAYS.start - 800) * DAY_S) - 15
    last = calendar.window_at(width, DAYS.stop * DAY_S) + 35
    return [1000 * calendar.start_of(width, window) for window in range(first, last)]


def test_periods_fit_the_windows_of_a_node(tmp_path):
    starts_by_width = {width: list_starts(width) for width in WIDTHS}
    file = tmp_path / "calendar.json"
    file.write_text(json.dumps({"days": list(DAYS), "startsByWidth": starts_by_width}))
    run_table("calendar", CALENDAR=str(file))
