"""Every period suits every width, on every day of four years."""

import pytest

from counter.model.names import DAY_S, parse_suffix
from counter.model.windows import Calendar

pytestmark = pytest.mark.heavy

FIRST_DAY = 20_819  # 1 January 2027, in days since 1970
DAYS = range(FIRST_DAY, FIRST_DAY + 1461)
ALL_WIDTHS = [
    f"{size}{unit}"
    for unit, largest in [("d", 366), ("w", 52), ("mo", 12)]
    for size in range(1, largest + 1)
]
USUAL_WIDTHS = ["1d", "2d", "7d", "30d", "365d", "1w", "2w", "4w", "1mo", "3mo", "12mo"]

# Calls check() with each period at noon on each day, and returns the first few faults.
FOR_EACH_PERIOD = """
const [days, startsByWidth, done] = arguments;
const {PRESETS, Period} = await import("dashboard/periods.js");
const {DAY_MS, formatIsoDate} = await import("dashboard/windows.js");
const {Group} = await import("dashboard/groups.js");
const {loadReport} = await import("dashboard/report.js");

const faults = [];
for (const [width, starts] of Object.entries(startsByWidth)) {
  const group = Group.ofCounter(`views@${width}`);
  const boundaries = new Set(starts);
  for (const day of days) {
    const clock = {now: (day + 0.5) * DAY_MS, zone: "UTC"};
    for (const preset of PRESETS.keys()) {
      const fault = await check(group, Period.parse(preset, clock), starts, boundaries);
      if (fault) faults.push(`${formatIsoDate(clock.now)}, ${preset}, ${width}: ${fault}`);
    }
  }
}
done(faults.slice(0, 5));
"""

CHECK_BOUNDARIES = """
function check(group, chosen, _starts, boundaries) {
  const {start, end, previous} = chosen.widenTo(group.width);
  if (start > chosen.start || end < chosen.end) return "the period has shrunk";
  if (previous.end !== start) return "the previous period does not end where this one starts";
  if (![previous.start, start, end].every(time => boundaries.has(time))) return "a window is split";
}
"""

CHECK_NUMBERS = """
async function check(group, chosen, starts, boundaries) {
  const countDays = ({start, end}) => (end - start) / DAY_MS;

  // This stands in for a node on which each day has counted 1.
  async function get(_path, {from, to}) {
    const start = Date.parse(from);
    const end = to ? Date.parse(to) : starts.find(time => time > chosen.clock.now);
    if (!boundaries.has(start) || !boundaries.has(end)) throw new Error("a window is split");

    const windows = [];
    for (let index = starts.indexOf(start); starts[index] < end; index++) {
      const window = {start: starts[index], end: starts[index + 1]};
      windows.push([new Date(window.start).toISOString(), countDays(window)]);
    }
    return {count: countDays({start, end}), windows};
  }

  try {
    const {total, comparison} = await loadReport(get, group, chosen, {});
    const shown = [total, comparison.before, comparison.after ?? total];
    if (shown.some(each => Number(each.value) !== countDays(each))) return "a number is wrong";
  } catch (error) {
    return error.message;
  }
}
"""


def list_starts(width_text):
    """Return when the node's windows start, in milliseconds, from long before DAYS until after."""
    calendar = Calendar("UTC")
    width = parse_suffix(width_text).width
    first = calendar.window_at(width, (DAYS.start - 800) * DAY_S) - 15
    last = calendar.window_at(width, DAYS.stop * DAY_S) + 35
    return [1000 * calendar.start_of(width, window) for window in range(first, last)]


def find_faults(page, node, check, widths):
    page.open(node)
    page.browser.set_script_timeout(110)
    starts_by_width = {width: list_starts(width) for width in widths}
    return page.browser.execute_async_script(check + FOR_EACH_PERIOD, list(DAYS), starts_by_width)


def test_neither_a_period_nor_the_previous_one_splits_a_window(page, node):
    assert find_faults(page, node, CHECK_BOUNDARIES, ALL_WIDTHS) == []


def test_every_period_has_a_total_and_a_comparison(page, node):
    assert find_faults(page, node, CHECK_NUMBERS, USUAL_WIDTHS) == []
