// Requests the total of a group. The node refuses a period of which any window has expired, so this
// file also finds the part of a period that is still kept.

import {ApiError, NOT_FOUND, encodeName} from "dashboard/api.js";

const WINDOW_EXPIRED = "/problems/window-expired";
const MAX_WINDOWS = 4001; // No counter keeps more, including the current one.
const MAX_EXACT_UNIQUE_COUNT = 10_000; // The node estimates only unique counts above this.

/**
 * Return a group's total over a range, or over the part of the range that is still kept.
 * Return null if the whole range has expired.
 */
export async function loadTotal(get, group, range, clock) {
  const {from, to} = group.width.toQuery(range, clock.zone);
  const isRunning = range.end > clock.now;

  // This may take several attempts, because the node stops at the first counters that keep too few
  // windows. Later counters may have a --keep rule that is shorter still.
  let query = isRunning ? {from} : {from, to};
  let since = null;
  while (true) {
    try {
      const total = await requestTotal(get, group, query);
      return {...total, isCutShort: since !== null};
    } catch (error) {
      if (!hasExpired(error) || error.problem.since === since) throw error;

      since = error.problem.since;
      const hasWhollyExpired = group.width.parseWindow(since).start >= range.end;
      if (hasWhollyExpired) return null;

      if (isRunning) {
        const last = await countWindowsSince(get, group.width, since);
        return {...(await requestKeptTotal(get, group, last)), isCutShort: true};
      }
      query = {from: since, to};
    }
  }
}

/**
 * Request a group's total over the windows that all of its counters keep, but at most the `last`.
 *
 * The query is a number of windows, which stays valid as time passes. A start time would not: with
 * windows of a second, it can expire before the next request arrives. And the node refuses
 * `last=all` if some of the counters have older counts than the others keep.
 */
export async function requestKeptTotal(get, group, last = MAX_WINDOWS) {
  try {
    return await requestTotal(get, group, {last});
  } catch (error) {
    if (!hasExpired(error) || last === 1) throw error;

    // The count is too high if a window has begun since the error, so always ask for fewer.
    const count = await countWindowsSince(get, group.width, error.problem.since);
    return requestKeptTotal(get, group, Math.min(count, last - 1));
  }
}

/** Return the number of windows from the one with a label to the current one, as a valid `last`. */
async function countWindowsSince(get, width, label) {
  const count = width.countSince(label, await get("time"));
  return Math.min(Math.max(count, 1), MAX_WINDOWS);
}

/** Return whether a request has failed because a part of its period is no longer kept. */
export function hasExpired(error) {
  return error.problem?.type === WINDOW_EXPIRED;
}

/**
 * Request a group's total for the period that `query` selects. A total has these fields:
 *
 *   value, isEstimate  the number
 *   query              the given query, with which other requests can select the same period
 *   windows            each window as {label, start, end, value, isEstimate}, oldest first
 *   start, end         the range that the windows cover, if there are any
 *   size               the number of counters that match the group's pattern
 *   isRunning          whether the period extends to the present
 *   isJoining          whether the node is still catching up with the cluster
 *   isCutShort         whether a part of the period has expired; loadTotal() sets this
 */
export async function requestTotal(get, group, query) {
  let response;
  if (group.isCounter) {
    response = await get(`count/${encodeName(group.name)}`, query);
  } else {
    response = await get("sum", {...group.query, ...query});
  }

  const windows = [];
  for (const [label, value] of response.windows ?? []) {
    const {start, end} = group.width.parseWindow(label);
    windows.push({label, start, end, value, isEstimate: isEstimate(value, response)});
  }
  if (group.width && windows.length === 0) {
    throw new ApiError(NOT_FOUND, "no counter has such a name");
  }

  const value = group.isCounter ? response.count : response.total;
  return {
    value,
    isEstimate: isEstimate(value, response),
    query,
    windows,
    start: windows.at(0)?.start,
    end: windows.at(-1)?.end,
    size: response.counters,
    isRunning: !("to" in query),
    isJoining: response.joining,
    isCutShort: false,
  };
}

/** Return whether one value is an estimate. A response only says whether all values are exact. */
export function isEstimate(value, response) {
  return response.exact === false && value > MAX_EXACT_UNIQUE_COUNT;
}
