// Turns counts into {bars, caption} for a chart. A bar is {value, label, tick, style}, and its
// style is "whole", "partial" or, outside the period, "context".

import {formatDuration} from "dashboard/format.js";
import {DAY_MS, Width} from "dashboard/periods.js";

const MAX_BARS = 72;
const MAX_GROUPS = 32;
const LIVE_BARS = 60;
const GROUPINGS = ["1m", "1h", "1d", "1w", "1mo"].map(text => new Width(text));

/** Return a bar for each window or, if there are many, for each day, week or month. */
export function listBars(windows, span) {
  const {width} = span;
  const grouping = windows.length > MAX_BARS ? chooseGrouping(windows.length, span) : undefined;
  const groupOf = index => grouping?.indexAt(width.zone.toWall(width.startOf(index))) ?? index;
  const keyOf = ({index}) => span.includes(index) ? groupOf(index) : `outside ${index}`;

  const bars = [...Map.groupBy(windows, keyOf).values()].map(members => {
    const [first, stop] = [members[0].index, members.at(-1).index + 1];
    const isRunning = stop > span.current;
    const isCut = groupOf(first - 1) === groupOf(first) || groupOf(stop) === groupOf(first);
    const style = isRunning || isCut ? "partial" : "whole";
    return {
      value: members.reduce((total, {value}) => total + BigInt(value), 0n),
      label: width.formatWindows(first, stop) + (isRunning ? ", so far" : ""),
      tick: (grouping ?? width).formatTick(groupOf(first)),
      style: span.includes(first) ? style : "context",
    };
  });
  return {bars, caption: `Per ${(grouping ?? width).noun}`};
}

/** Return the finest grouping that gives few bars and splits no window, if there is one. */
function chooseGrouping(windowCount, {width, now}) {
  const isAligned = (width.zone.toWall(now) - now) % width.ms === 0;
  const possible = GROUPINGS.filter(({ms}) => isAligned && Math.min(ms, DAY_MS) % width.ms === 0);
  return possible.find(({ms}) => windowCount * width.ms / ms <= MAX_GROUPS) ?? possible.at(-1);
}

/** The values that this page has seen recently. Plain counters have no other history. */
export class LiveHistory {
  #samples = [];

  /** Add a sample, given as [name, value] pairs. */
  record(entries) {
    const sample = {time: Date.now() / 1000, values: new Map(entries)};
    this.#samples = [...this.#samples.slice(-LIVE_BARS), sample];
  }

  /** Forget everything. After a pause, one bar would otherwise hold all that was missed. */
  clear() {
    this.#samples = [];
  }

  /** Return LIVE_BARS bars, each with the change from one sample to the next. */
  listBars(name) {
    const blank = {value: 0, style: "whole"};
    const latest = this.#samples.at(-1).time;
    const bars = this.#samples.slice(1).map(({time, values}, previous) => {
      const before = this.#samples[previous].values.get(name);
      if (before === undefined || !values.has(name)) return blank;
      const age = time === latest ? "now" : `${formatDuration(latest - time)} ago`;
      return {...blank, value: BigInt(values.get(name)) - BigInt(before), label: age, tick: age};
    });
    const padding = Array(LIVE_BARS - bars.length).fill(blank);
    return {bars: [...padding, ...bars], caption: "Live: changes appear as they happen"};
  }
}
