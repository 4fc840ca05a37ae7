// Loads the numbers for a view. Nothing here touches the page.
//
// A kind is {window, counters, keep, width, adjective}; plain counters have no `width`.
// A counter is {name, base, window, keep, value}, such as "visits@1d", "visits", "1d", 400 and 7.
// A reading is what one chart shows: {total, bars, notes, span}; plain counters have no `span`.
// A bar is {value, label, tick, style}, and for a window also has its `index`.

import {ApiError, DEFAULT_NAME, PLAIN_WINDOW, parseJson, parseName} from "dashboard/api.js";
import {formatDuration, pluralize} from "dashboard/format.js";
import {Span, Width} from "dashboard/periods.js";

export const MAX_ROWS = 1000;
const DEFAULT_ROWS = 25;
const FEW_COUNTERS = 10;
const CONTEXT_WINDOWS = 11;
const LIVE_BARS = 60;
const PLAIN = {window: PLAIN_WINDOW, counters: 0, keep: 0, width: null, adjective: "plain"};

/** Return the kinds of counter that have a prefix, from the finest windows to none. */
export async function loadKinds(get, prefix) {
  const {kinds} = parseJson(await get("kinds", {prefix}));
  const length = kind => kind.width?.ms ?? Infinity;
  return Object.entries(kinds).map(([window, sizes]) => {
    const width = window === PLAIN.window ? null : new Width(window);
    return {window, ...sizes, width, adjective: (width ?? PLAIN).adjective};
  }).sort((one, other) => length(one) - length(other));
}

/** Return the kind that the view asks for, or else that of `shownWindow`, or else choose one. */
export async function chooseKind(get, kinds, view, shownWindow) {
  const find = window => kinds.find(kind => kind.window === window);
  const namesCounter = view.counter !== "" && view.counter !== DEFAULT_NAME;
  const implied = namesCounter ? parseName(view.counter).window : shownWindow;
  const known = find(view.window) ?? find(implied);
  if (known) return known;

  // Someone who is trying things out wants the default counter. Among real data, it is a stray.
  const [mostCommon = PLAIN] = kinds.toSorted((one, other) => other.counters - one.counters);
  if (mostCommon.counters > FEW_COUNTERS) return mostCommon;
  const hasDefault = await loadCounter(get, DEFAULT_NAME, view.prefix, PLAIN);
  return hasDefault ? find(PLAIN.window) ?? PLAIN : mostCommon;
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
export async function loadWindowedReport(get, view, kind, period, now) {
  const span = new Span(period, kind.width, kind.keep, now);
  if (span.isEmpty) {
    const oldest = span.width.formatWindows(span.oldest);
    throw new ApiError(400, `there is no history for this period; it runs from ${oldest} to now`);
  }
  const summary = await loadWindows(get, {prefix: view.prefix, window: kind.window}, span);
  const report = await loadList(get, view, kind, summary);
  const {opened, counters} = report;
  const ownSpan = opened && new Span(period, kind.width, opened.keep, now);
  if (!opened || ownSpan.isEmpty) return {...report, opened: null};
  const isWholeSum = counters.length === 1 && counters[0] === opened;
  const filter = {prefix: opened.name, window: kind.window};
  const detail = isWholeSum ? summary : await loadWindows(get, filter, ownSpan);
  opened.value = detail.total;
  return {...report, detail};
}

/** Like loadWindowedReport(), but the charts come from `history`, to which it adds a sample. */
export async function loadPlainReport(get, view, kind, history) {
  const sum = parseJson(await get("sum", {prefix: view.prefix, window: kind.window}));
  const summary = {total: sum.total, size: sum.counters, notes: listCaveats(sum)};
  const report = await loadList(get, view, kind, summary);
  const {opened, counters} = report;
  const total = {name: `${view.prefix}@`, value: sum.total}; // no plain counter has this name
  if (sum.joining) history.clear(); // catching up would look like a burst of traffic
  history.record([total, ...counters, ...opened ? [opened] : []]);
  summary.bars = history.listBars(total.name);
  const detail = opened && {total: opened.value, bars: history.listBars(opened.name), notes: []};
  return {...report, detail};
}

/** Return a report without its `detail`. */
async function loadList(get, {prefix, limit: rows, counter: name}, kind, summary) {
  const query = {prefix, window: kind.window, ...summary.span?.toQuery()};
  const limit = Math.min(Math.max(parseInt(rows) || 0, DEFAULT_ROWS), MAX_ROWS);
  const counters = await loadCounters(get, {...query, order: "value", limit});
  // Counts change between two requests, so each counter's value is taken from only one of them.
  if (counters.length === 1) counters[0].value = summary.total;
  const only = kind.counters <= 1 && counters.length === 1 ? counters[0] : null;
  const listed = counters.find(counter => counter.name === name);
  const opened = only ? null : listed ?? await loadCounter(get, name, prefix, kind);
  return {kind, prefix, query, summary, counters, only, opened};
}

/** Return the counter with this name, provided that it has the prefix and is of the kind. */
async function loadCounter(get, name, prefix, {window}) {
  if (!name || !name.startsWith(prefix) || parseName(name).window !== window) return undefined;
  const counters = await loadCounters(get, {prefix: name, window, limit: 1});
  return counters.find(counter => counter.name === name);
}

async function loadCounters(get, query) {
  const {counts} = parseJson(await get("counts", query));
  // An object lists keys such as "404" first, whatever their order in the JSON.
  const counters = Object.entries(counts).map(([name, value]) => ({...parseName(name), value}));
  return counters.sort((one, other) => Number(other.value) - Number(one.value));
}

async function loadWindows(get, filter, span) {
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

  record(counters) {
    const values = new Map(counters.map(({name, value}) => [name, value]));
    this.#samples = [...this.#samples.slice(-LIVE_BARS), {time: Date.now() / 1000, values}];
  }

  /** Forget everything. After a pause, one bar would otherwise hold all that was missed. */
  clear() {
    this.#samples = [];
  }

  /** Return LIVE_BARS bars, each with the change from one sample to the next. */
  listBars(name) {
    const blank = {value: 0, style: "past"};
    const latest = this.#samples.at(-1).time;
    const bars = this.#samples.slice(1).map(({time, values}, previous) => {
      const before = this.#samples[previous].values.get(name);
      if (before === undefined || !values.has(name)) return blank;
      const age = time === latest ? "now" : `${formatDuration(latest - time)} ago`;
      return {...blank, value: BigInt(values.get(name)) - BigInt(before), label: age, tick: age};
    });
    return [...Array(LIVE_BARS - bars.length).fill(blank), ...bars];
  }
}
