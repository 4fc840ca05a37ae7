// Every period suits every width, on every day of four years. The file in CALENDAR has those days,
// and the times at which a node starts the windows of each width.

import assert from "node:assert/strict";
import {readFileSync} from "node:fs";
import {test} from "node:test";

import {Group} from "dashboard/groups.js";
import {PRESETS, Period} from "dashboard/periods.js";
import {loadReport} from "dashboard/report.js";
import {DAY_MS, formatIsoDate} from "dashboard/windows.js";

const {days, startsByWidth} = JSON.parse(readFileSync(process.env.CALENDAR));
const USUAL_WIDTHS = ["1d", "2d", "7d", "30d", "365d", "1w", "2w", "4w", "1mo", "3mo", "12mo"];

/** Yield each preset period at noon on each day. */
function* listPeriods() {
  for (const day of days) {
    const clock = {now: (day + 0.5) * DAY_MS, zone: "UTC"};
    for (const preset of PRESETS.keys()) {
      yield {period: Period.parse(preset, clock), label: `${formatIsoDate(clock.now)}, ${preset}`};
    }
  }
}

function countDays({start, end}) {
  return (end - start) / DAY_MS;
}

test("neither a period nor the previous one splits a window", () => {
  const periods = [...listPeriods()];
  for (const [widthText, starts] of Object.entries(startsByWidth)) {
    const {width} = Group.ofCounter(`views@${widthText}`);
    const boundaries = new Set(starts);
    for (const {period, label} of periods) {
      const fail = fault => assert.fail(`${label}, ${widthText}: ${fault}`);
      const {start, end, previous} = period.widenTo(width);
      if (start > period.start || end < period.end) fail("the period has shrunk");
      if (previous.end !== start) fail("the previous period does not end where this one starts");
      if (![previous.start, start, end].every(time => boundaries.has(time)))
        fail("a window is split");
    }
  }
});

/** Stands in for a node on which each day has counted 1. */
class FakeNode {
  constructor(starts) {
    this.starts = starts;
    this.indexByStart = new Map(starts.map((start, index) => [start, index]));
    this.windows = starts
      .slice(0, -1)
      .map((start, index) => [
        new Date(start).toISOString(),
        countDays({start, end: starts[index + 1]}),
      ]);
  }

  count({from, to}, now) {
    const start = Date.parse(from);
    const end = to ? Date.parse(to) : this.starts.find(time => time > now);
    const indexes = [start, end].map(time => this.indexByStart.get(time));
    assert.ok(!indexes.includes(undefined), `${from} to ${to} splits a window`);
    return {count: countDays({start, end}), windows: this.windows.slice(...indexes)};
  }
}

for (const width of USUAL_WIDTHS) {
  test(`every period has a total and a comparison for the width ${width}`, async () => {
    const group = Group.ofCounter(`views@${width}`);
    const node = new FakeNode(startsByWidth[width]);
    for (const {period, label} of listPeriods()) {
      const get = async (_path, query) => node.count(query, period.clock.now);
      const {total, comparison} = await loadReport(get, group, period, {});
      for (const shown of [total, comparison.before, comparison.after ?? total]) {
        assert.equal(Number(shown.value), countDays(shown), label);
      }
    }
  });
}
