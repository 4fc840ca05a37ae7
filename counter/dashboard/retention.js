// Explains why a report lacks older counts, and how the user may still see them.
//
// The node adds up a group only as far back as all counters under its prefix are kept, since one
// that has expired altogether might have belonged to it. Suppose that views/tmp/ is kept for 5 days
// and the rest of views/ for 400. A search for "blog" then reaches back only 5 days, because its
// prefix is views/, whereas the pattern views/blog* reaches back 400.

import {BAD_REQUEST, GONE, NOT_FOUND, parseName} from "dashboard/api.js";
import {formatName} from "dashboard/format.js";
import {Group} from "dashboard/groups.js";
import {loadTotal} from "dashboard/totals.js";
import {formatTime} from "dashboard/windows.js";

const SAMPLE_SIZE = 100; // Patterns are derived from this many of a search's largest counters.
const MAX_PATTERNS = 8; // Each takes at least one request in every poll.

// A character of a stored name, where a run of escapes counts as one.
const CHARACTER = /(%[0-9A-F]{2})+|./gu;

/** Return the note for a group whose counts begin at `keptSince`, after the start of a period. */
export async function explainExpiry(get, group, period, keptSince) {
  const since = formatTime(keptSince);
  const hasTotal = keptSince < period.end;
  if (group.isCounter) {
    if (hasTotal) return {text: `Only since ${since}: older counts are no longer kept.`};
    return {text: `Counts are kept only since ${since}.`};
  }

  const extent = hasTotal ? `Only since ${since}` : `No total before ${since}`;
  const text = `${extent}: not all counters under ${formatPrefix(group)} keep older counts.`;
  const filter = await findLongerKeptPattern(get, group, period, keptSince);
  return filter ? {text, filter} : {text: `${text} A narrower prefix may show more.`};
}

/**
 * Return the notes for a group that keeps no history, and is therefore shown as rate limits. A
 * search may look like that only because there are rate limits under the same prefix.
 */
export async function explainMissingHistory(get, group, period, currentWindow) {
  const keptSince = currentWindow.start - group.width.ms; // A limit keeps the previous window too.
  const filter = await findLongerKeptPattern(get, group, period, keptSince);
  if (!filter) return [];
  return [{text: `Not all counters under ${formatPrefix(group)} keep older counts.`, filter}];
}

function formatPrefix({query}) {
  return formatName(query.prefix ?? query.match.split("*")[0]);
}

/**
 * Return a pattern for some of the counters that a search has found, if the node keeps more of the
 * period for that pattern than for the search. Otherwise, or without a search, return null.
 */
async function findLongerKeptPattern(get, group, period, keptSince) {
  const missing = {start: period.start, end: Math.min(period.end, keptSince)};
  if (!group.search || missing.start >= missing.end) return null;

  const {counts} = await get("counts", {...group.query, order: "value", limit: SAMPLE_SIZE});
  let best = {pattern: null, start: missing.end};
  for (const pattern of listPatterns(Object.keys(counts), group.search)) {
    const candidate = Group.ofPattern(`${pattern}@${group.query.window}`);
    const total = await loadTotalIfAny(get, candidate, missing, period.clock);
    if (total === null) continue;
    if (!total.isCutShort) return pattern;
    if (total.start < best.start) best = {pattern, start: total.start};
  }
  return best.pattern;
}

/** Like loadTotal(), but also return null if a pattern is too long, or its counters have gone. */
async function loadTotalIfAny(get, group, range, clock) {
  try {
    return await loadTotal(get, group, range, clock);
  } catch (error) {
    if ([BAD_REQUEST, NOT_FOUND, GONE].includes(error.status)) return null;
    throw error;
  }
}

/**
 * Return the patterns that are worth trying for some names that a search has found.
 *
 * For "docs", the name views/docs/install gives views/docs* and views/docs/*. The second is needed
 * for a rule such as --keep views/docs/@1d=800, which does not cover all that the first matches.
 */
function listPatterns(names, search) {
  const prefixes = names.flatMap(name => {
    const {base} = parseName(name);
    const throughSearch = cutAfterSearch(base, search);
    const nextSlash = base.indexOf("/", throughSearch.length);
    return [throughSearch, nextSlash === -1 ? base : base.slice(0, nextSlash + 1)];
  });

  // Without a slash, a pattern is no narrower than the search's prefix. A star would be a wildcard.
  const isUsable = prefix => prefix.includes("/") && !prefix.includes("*");
  const distinct = [...new Set(prefixes.filter(isUsable))];
  return distinct.slice(0, MAX_PATTERNS).map(prefix => `${prefix}*`);
}

/**
 * Return a stored name up to the end of the searched text, such as "views/Blog" for "blog" in
 * "views/Blog/a". The node folds more letters, such as ß to ss. In that case, return all of it.
 */
function cutAfterSearch(name, search) {
  const fold = text => formatName(text).toLowerCase().normalize();
  const wanted = fold(search);

  let start = "";
  for (const character of name.match(CHARACTER)) {
    start += character;
    if (fold(start).includes(wanted)) break;
  }
  return start;
}
