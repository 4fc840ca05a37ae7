// Groups a counter's windows into the bars of a chart, such as a year of days into twelve months.
//
// An *interval* is the Width that one bar covers. It is either the counter's own width, or a day, a
// week or a month that consists of whole windows.

import {DAYS, HOUR_MS, MONTHS, WEEKS} from "dashboard/windows.js";

// The values of `interval` in the URL. "none" means the counter's own width.
const INTERVALS = new Map([
  ["day", DAYS],
  ["week", WEEKS],
  ["month", MONTHS],
]);

// Unless the user chooses an interval, two months are shown by day, a quarter by week, and a year
// by month.
const MAX_WINDOWS = 62;
const GROUPED_BARS = {min: 3, max: 40};

/** Return the interval for a group's windows. `choice` is from the URL, and may be empty. */
export function chooseInterval(group, windows, choice) {
  const canGroup = interval => fitsWhole(group.width, windows, interval);
  if (choice) {
    const chosen = INTERVALS.get(choice);
    return chosen && canGroup(chosen) ? chosen : group.width;
  }

  // Each grouped bar of a unique counter takes a request of its own, so leave that to the user.
  if (windows.length <= MAX_WINDOWS || group.isUnique) return group.width;

  const countBars = interval => splitWindows(windows, interval).length;
  const readable = [...INTERVALS.values()].filter(
    interval => canGroup(interval) && countBars(interval) >= GROUPED_BARS.min,
  );
  const finest = readable.find(interval => countBars(interval) <= GROUPED_BARS.max);
  return finest ?? readable.at(-1) ?? group.width;
}

/** Return whether `interval` is longer than `width`, and none of the windows straddles two bars. */
function fitsWhole(width, windows, interval) {
  // A window of several hours may include a change of the clocks, and so not end when it seems to.
  const hasKnownEnds = width.followsCalendar || width.ms <= HOUR_MS;
  const isInOneBar = ({start, end}) => interval.floor(start) === interval.floor(end - 1);
  return windows.length > 1 && interval.ms > width.ms && hasKnownEnds && windows.every(isInOneBar);
}

/** Split consecutive windows into an array for each bar. */
export function splitWindows(windows, interval) {
  const windowsByBar = Map.groupBy(windows, window => interval.windowAt(window.start));
  return [...windowsByBar.values()];
}
