// Loads readings. Nothing here touches the page.
//
// A reading is one total with its chart: {total, size, bars, caption, notes}, where `size` is the
// number of counters that were added up. That of counters with windows also has their `span`, its
// `windows` as {index, value}, and the `comparison` with an earlier period, if one is possible.

import {ApiError, PLAIN_WINDOW, parseJson} from "dashboard/api.js";
import {listBars} from "dashboard/bars.js";
import {formatCount, pluralize} from "dashboard/format.js";
import {LOCAL, UTC} from "dashboard/zones.js";

const CONTEXT_WINDOWS = 11;

/** Return the reading of plain counters: those under a `name` that ends in a slash, or just it. */
export async function loadPlainReading(get, name) {
  const sum = parseJson(await (name.endsWith("/")
    ? get("sum", {prefix: name, window: PLAIN_WINDOW})
    : get(`count/${encodeURIComponent(name)}`)));
  const {count, total = count, counters: size = 1, joining} = sum;
  return {total, size, joining, notes: listCaveats(sum)};
}

/** Return the reading of the counters that `filter`, which is {prefix, window}, selects. */
export async function loadWindowedReading(get, filter, span) {
  const {width, first, period} = span;
  if (span.isEmpty) {
    const oldest = width.formatWindows(span.oldest);
    throw new ApiError(400, `there is no history for this period; it runs from ${oldest} to now`);
  }
  const loadSum = async (...range) => {
    const sum = parseJson(await get("sum", {...filter, ...span.toQuery(...range)}));
    const toWindow = ([start, value]) => ({index: width.indexAt(Date.parse(start)), value});
    return {...sum, windows: sum.windows.map(toWindow)};
  };
  const loadIfRetained = async (first, stop) => {
    const sum = first >= span.oldest && first < stop && await loadSum(first, stop);
    return sum && !sum.incomplete ? sum : null;
  };

  // In another zone, the next date may have begun. "30 days" includes its counts, but "Today"
  // means one date, so there they are only drawn.
  let sum = await loadSum(first, span.isRunning ? span.latest + 1 : span.stop);
  const ahead = sum.windows.filter(({index, value}) => index >= span.stop && value !== 0);
  const last = ahead.at(-1)?.index ?? span.stop - 1;
  const drawn = sum.windows.filter(({index}) => index <= last);
  if (period.isRolling) span.stop = last + 1;
  else if (ahead.length > 0) sum = await loadSum();
  const windows = sum.windows.filter(({index}) => span.includes(index));

  // A lone bar says nothing, so the windows before it are drawn too.
  const contextFirst = Math.max(first - CONTEXT_WINDOWS, span.oldest);
  const context = windows.length === 1 ? await loadIfRetained(contextFirst, first) : null;
  return {
    total: sum.total,
    size: sum.counters,
    span,
    windows,
    ...listBars([...context?.windows ?? [], ...drawn], span),
    comparison: sum.joining ? null : await compare(windows, span, loadIfRetained),
    notes: [...span.notes, ...explainZones(span, sum.total, ahead), ...listCaveats(sum)],
  };
}

/**
 * Return {before, after}, each {total, label}: the windows that have ended, and as many from the
 * previous period. A lone window that is still running has no equal, so it gets only `before`.
 */
async function compare(windows, span, loadIfRetained) {
  const {width, first} = span;
  const {length, shift} = span.planComparison();
  const loadSide = async (first, stop) => {
    const sum = await loadIfRetained(first, stop);
    return sum && {total: sum.total, label: width.formatWindows(first, stop)};
  };
  if (length < 1) {
    const before = windows.length === 1 && await loadSide(first - 1, first);
    return before ? {before} : null;
  }
  const before = await loadSide(first - shift, first - shift + length);
  const total = windows.slice(0, length).reduce((total, {value}) => total + BigInt(value), 0n);
  return before && {before, after: {total, label: width.formatWindows(first, first + length)}};
}

/** Return notes for when the counters seem to follow the dates of another zone. */
function explainZones(span, total, ahead) {
  const {width, current, now} = span;
  const notes = ahead.map(({index, value}) => {
    const fact = `${width.formatWindows(index)} has begun in another time zone`;
    return `${fact}. Its ${formatCount(value)} is ${span.includes(index) ? "" : "not "}included.`;
  });
  const zone = [UTC, LOCAL].find(zone => width.currentIn(zone, now) < current);
  if (zone && total === 0 && span.first === current) {
    const fact = `It is still ${width.formatWindows(current - 1)} in ${zone.label}`;
    notes.push(`${fact}. Choose that zone if these counters use its dates.`);
  }
  return notes;
}

function listCaveats({incomplete, joining}) {
  const notes = [];
  const counters = pluralize(incomplete ?? 0, "counter");
  if (incomplete) notes.push(`Incomplete: the history of ${counters} is shorter than the period.`);
  if (joining) notes.push("Incomplete: this node is still catching up with the cluster.");
  return notes;
}
