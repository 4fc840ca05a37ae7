// Loads the numbers for a view. Nothing here touches the page.
//
// A kind is {window, counters, keep, width, adjective}; plain counters have no `width`.
// A counter is {name, base, keep, value}, such as "visits@1d", "visits", 400 and 7.
// A reading is what one chart shows: {total, bars, notes, span}; plain counters have no `span`.
// A bar is {value, label, tick, style}, and for a window also has its `index`.

import {ApiError, parseJson} from "dashboard/api.js";
import {formatDuration, pluralize} from "dashboard/format.js";
import {Span, Width} from "dashboard/periods.js";

export const MAX_ROWS = 1000;
const DEFAULT_ROWS = 25;
const DEFAULT_KEEP = 60;
const DEFAULT_NAME = "default";
const CONTEXT_WINDOWS = 11;
const LIVE_BARS = 60;
const PLAIN = {window: "none", counters: 0, keep: 0, width: null, adjective: "plain"};

/** Return the kinds of counter that have a prefix, from the finest windows to none. */
export async function loadKinds(get, prefix) {
  const {kinds} = parseJson(await get("kinds", {prefix}));
  const length = kind => kind.width?.ms ?? Infinity;
  return Object.entries(kinds).map(([window, sizes]) => {
    const width = window === PLAIN.window ? null : new Width(window);
    return {window, ...sizes, width, adjective: (width ?? PLAIN).adjective};
  }).sort((one, other) => length(one) - length(other));
}

/** Return the kind that the view names or, failing that, the most common one. */
export function chooseKind(kinds, view) {
  const [mostCommon] = kinds.toSorted((one, other) => other.counters - one.counters);
  return kinds.find(kind => kind.window === view.window) ?? mostCommon ?? PLAIN;
}

/**
 * Return the report for a view. Its fields are:
 *
 *   kind, prefix  which counters it covers
 *   query         the API parameters that select them and the period
 *   summary       the reading of their sum, and in `size` how many were added up
 *   counters      the largest of them, in descending order
 *   only          the counter, if there is just one
 *   opened        the counter whose detail is open, if any, with its reading in `detail`
 */
export async function loadReport(get, view, {kind, period, now, history}) {
  const {prefix} = view;
  const readWindows = (prefix, keep) => {
    const span = new Span(period, kind.width, keep, now);
    return loadWindows(get, {prefix, window: kind.window}, span);
  };
  const summary = await (kind.width ? readWindows(prefix, kind.keep) : loadPlain(get, prefix));
  const query = {prefix, window: kind.window, ...summary.span?.toQuery()};
  const counters = await loadLargest(get, query, view.limit);
  if (kind.counters === 0 && prefix === "") counters.push(parseCounter([DEFAULT_NAME, 0]));

  // Counts change between two requests, so each counter's value is taken from only one of them.
  if (counters.length === 1) counters[0].value = summary.total;
  const only = kind.counters <= 1 && counters.length === 1 ? counters[0] : null;
  const openedName = view.counter ?? DEFAULT_NAME;
  const opened = only ? null : counters.find(counter => counter.name === openedName);
  let detail = null;
  if (kind.width && opened) {
    detail = counters.length === 1 ? summary : await readWindows(opened.name, opened.keep);
    opened.value = detail.total;
  } else if (!kind.width) {
    const sumKey = `${prefix}@`; // no plain counter has this name
    if (summary.joining) history.clear(); // catching up would look like a burst of traffic
    history.record([[sumKey, summary.total], ...counters.map(({name, value}) => [name, value])]);
    summary.bars = history.listBars(sumKey);
    if (opened) detail = {total: opened.value, bars: history.listBars(opened.name), notes: []};
  }
  return {kind, prefix, query, summary, counters, only, opened, detail};
}

async function loadLargest(get, query, wantedRows) {
  const limit = Math.min(Math.max(parseInt(wantedRows) || 0, DEFAULT_ROWS), MAX_ROWS);
  const {counts} = parseJson(await get("counts", {...query, order: "value", limit}));
  // An object lists keys such as "404" first, whatever their order in the JSON.
  const counters = Object.entries(counts).map(parseCounter);
  return counters.sort((one, other) => Number(other.value) - Number(one.value));
}

function parseCounter([listedName, value]) {
  const [base, suffix] = listedName.split("@");
  const [width, keep = DEFAULT_KEEP] = suffix?.split(":") ?? [];
  return {name: width ? `${base}@${width}` : base, base, keep: Number(keep), value};
}

async function loadPlain(get, prefix) {
  const sum = parseJson(await get("sum", {prefix, window: PLAIN.window}));
  return {total: sum.total, size: sum.counters, joining: sum.joining, notes: listCaveats(sum)};
}

async function loadWindows(get, filter, span) {
  if (span.first >= span.stop) {
    const oldest = span.width.formatWindows(span.oldest);
    throw new ApiError(400, `there is no history for this period; it runs from ${oldest} to now`);
  }
  const sum = parseJson(await get("sum", {...filter, ...span.toQuery()}));
  const bars = sum.windows.map(window => createBar(window, span));

  // A lone bar says nothing, so the windows before it are drawn too, in gray.
  const contextFirst = Math.max(span.first - CONTEXT_WINDOWS, span.oldest);
  if (bars.length === 1 && contextFirst < span.first) {
    const context = parseJson(await get("sum", {...filter, ...span.toQuery(contextFirst)}));
    const earlier = context.incomplete ? [] : context.windows.slice(0, -1);
    bars.unshift(...earlier.map(window => createBar(window, span)));
  }
  const notes = [...span.notes, ...listCaveats(sum)];
  return {total: sum.total, size: sum.counters, bars, notes, span};
}

function createBar([start, value], {width, first, current}) {
  const index = width.indexAt(Date.parse(start));
  const bar = {index, value, label: width.formatWindows(index), tick: width.formatTick(index)};
  if (index === current) return {...bar, label: `${bar.label}, so far`, style: "current"};
  return {...bar, style: index < first ? "context" : "past"};
}

function listCaveats({incomplete, joining}) {
  const notes = [];
  const counters = pluralize(incomplete ?? 0, "counter");
  if (incomplete) notes.push(`Incomplete: the history of ${counters} is shorter than the period.`);
  if (joining) notes.push("Incomplete: this node is still catching up with the cluster.");
  return notes;
}

/** The values that this page has seen recently. Plain counters have no other history. */
export class LiveHistory {
  #samples = [];

  /** Add a sample, given as [key, value] pairs. */
  record(values) {
    const sample = {time: Date.now() / 1000, values: new Map(values)};
    this.#samples = [...this.#samples.slice(-LIVE_BARS), sample];
  }

  /** Forget everything. After a pause, one bar would otherwise hold all that was missed. */
  clear() {
    this.#samples = [];
  }

  /** Return LIVE_BARS bars, each with the change from one sample to the next. */
  listBars(key) {
    const latest = this.#samples.at(-1).time;
    return Array.from({length: LIVE_BARS}, (_, slot) => {
      const before = this.#samples.at(slot - LIVE_BARS - 1)?.values.get(key);
      const sample = this.#samples.at(slot - LIVE_BARS);
      const after = sample?.values.get(key);
      if (before === undefined || after === undefined) return {value: 0, style: "unseen"};
      const age = sample.time === latest ? "now" : `${formatDuration(latest - sample.time)} ago`;
      return {value: BigInt(after) - BigInt(before), label: age, tick: age, style: "past"};
    });
  }
}
