// Decides what a view shows, and loads its numbers. Nothing here touches the page.
//
// A segment is counters that may be added up: those of one kind under a `name` such as "views/",
// or the one counter with a `name` such as "orders". It also has {key, window, counters, keep,
// width, adjective, filter}. Plain counters have no `width`, and `filter` holds API parameters.
//
// A counter is {name, base, window, keep, value}, such as "visits@1d", "visits", "1d", 400 and 7.

import {PLAIN_WINDOW, parseJson, parseName} from "dashboard/api.js";
import {Span, Width, parsePeriod} from "dashboard/periods.js";
import {loadPlainReading, loadWindowedReading} from "dashboard/readings.js";

export const ROWS = {initial: 25, max: 1000};
export const TILES = {initial: 24, max: 384};

function parseLimit(text, {initial, max}) {
  return Math.min(Math.max(parseInt(text) || 0, initial), max);
}

export function createSegment({name, window, counters, keep}, zone) {
  const width = window === PLAIN_WINDOW ? null : new Width(window, zone);
  const filter = {prefix: name.endsWith("/") || !width ? name : `${name}@${window}`, window};
  const adjective = width?.adjective ?? "plain";
  return {key: `${name}@${window}`, name, window, counters, keep, width, adjective, filter};
}

/** Return the `segments` that match a view's filter, and how many more were `omitted`. */
export async function loadSegments(get, {prefix, counter, limit, zone}) {
  let found = [];
  let omitted = 0;
  if (prefix.endsWith("/")) {
    const {kinds} = parseJson(await get("kinds", {prefix}));
    found = Object.entries(kinds).map(([window, sizes]) => ({name: prefix, window, ...sizes}));
  } else if (counter && parseName(counter).window === PLAIN_WINDOW) {
    found = [{name: counter, window: PLAIN_WINDOW, counters: 1}]; // as a prefix, it matches others
  } else {
    const query = {prefix: counter || prefix, limit: parseLimit(limit, TILES)};
    ({segments: found, omitted} = parseJson(await get("segments", query)));
  }
  const compare = (one, other) => one.name.localeCompare(other.name, "en")
    || (one.width?.ms ?? Infinity) - (other.width?.ms ?? Infinity);
  return {segments: found.map(each => createSegment(each, zone)).sort(compare), omitted};
}

/** Return the segment that gets a report, or nothing if the segments should be listed. */
export function chooseSegment(segments, {prefix, window, counter}, shownWindow) {
  const find = window => segments.find(segment => segment.window === window);
  const ofCounter = counter ? find(parseName(counter).window) : undefined;
  if (prefix.endsWith("/")) {
    const [mostCommon] = segments.toSorted((one, other) => other.counters - one.counters);
    return find(window) ?? ofCounter ?? find(shownWindow) ?? mostCommon;
  }
  const [{name, counters, width}] = segments;
  const isOnePlainCounter = counters <= 1 && !width;
  const isOnly = segments.length === 1 && (isOnePlainCounter || name === parseName(prefix).base);
  return isOnly ? segments[0] : ofCounter;
}

/** Return the period that a view means for a segment with windows. */
export function periodOf(view, {width}, now) {
  return parsePeriod(view.period, width.defaultPreset, view.zone, now);
}

/** Return a segment's reading. `now` is the node's time, which plain counters do not need. */
export function loadReading(get, view, segment, now) {
  if (!segment.width) return loadPlainReading(get, segment.name);
  const span = new Span(periodOf(view, segment, now), segment, now);
  return loadWindowedReading(get, segment.filter, span);
}

/** Add a sample to `history`, and a chart to each [name, reading] pair that has none yet. */
export function addLiveCharts(history, readings, counters = []) {
  const plain = readings.filter(([, reading]) => !reading.bars);
  // Catching up with the cluster would look like a burst of traffic.
  if (plain.some(([, reading]) => reading.joining)) history.clear();
  const totals = plain.map(([name, {total}]) => [name, total]);
  history.record([...counters.map(({name, value}) => [name, value]), ...totals]);
  for (const [name, reading] of plain) Object.assign(reading, history.listBars(name));
}

/**
 * Return the report of a segment. Its fields are:
 *
 *   segment   which counters it covers
 *   query     the API parameters that select them and the period
 *   summary   the reading of their sum
 *   counters  the largest of them, in descending order
 *   only      the counter, if there is just one
 *   opened    the counter whose detail is open, if any, with its reading in `detail`
 */
export async function loadReport(get, view, segment, now, history) {
  const summary = await loadReading(get, view, segment, now);
  const query = {...segment.filter, ...summary.span?.toQuery()};
  const counters = segment.name.endsWith("/")
    ? await loadCounters(get, {...query, order: "value", limit: parseLimit(view.limit, ROWS)})
    : [parseName(segment.filter.prefix)];
  // Counts change between two requests, so each counter's value is taken from only one of them.
  if (counters.length === 1) counters[0].value = summary.total;
  const only = segment.counters <= 1 && counters.length === 1 ? counters[0] : null;

  const listed = counters.find(({name}) => name === view.counter);
  const opened = only ? null : listed ?? await loadCounter(get, view.counter, segment);
  let detail = opened && {total: opened.value, notes: []};
  if (opened && segment.width) {
    const span = new Span(summary.span.period, {...segment, keep: opened.keep}, now);
    const filter = {...segment.filter, prefix: opened.name};
    detail = span.isEmpty ? null : await loadWindowedReading(get, filter, span);
    if (detail) opened.value = detail.total;
  }
  const readings = [[segment.key, summary]];
  addLiveCharts(history, detail ? [...readings, [opened.name, detail]] : readings, counters);
  return {segment, query, summary, counters, only, opened: detail ? opened : null, detail};
}

/** Return the counter with this name, provided that it is in the segment. */
async function loadCounter(get, name, {name: prefix, window}) {
  if (!name.startsWith(prefix) || parseName(name).window !== window) return undefined;
  const counters = await loadCounters(get, {prefix: name, window, limit: 1});
  return counters.find(counter => counter.name === name);
}

async function loadCounters(get, query) {
  const {counts} = parseJson(await get("counts", query));
  return Object.entries(counts).map(([name, value]) => ({...parseName(name), value}));
}
