// Times and windows, according to the calendar of the cluster's --time-zone.
//
// The node writes times such as "2026-11-01T01:00:00-07:00". This page drops the offset, and keeps
// only the time on the wall clock. A *time* is that wall-clock time read as if it were UTC, in
// milliseconds since 1970. As a result, every day has 24 hours, and the browser's own time zone
// does not matter. A *range* is {start, end}, where the end is exclusive.

const MINUTE_MS = 60_000;
export const HOUR_MS = 3_600_000;
export const DAY_MS = 86_400_000;

const EPOCH_YEAR = 1970;
const FIRST_MONDAY = Date.parse("1969-12-29");

// `origin` is the start of window number 0. Months vary in length, so their `ms` is approximate.
const UNITS = {
  s: {noun: "second", ms: 1000, origin: 0},
  m: {noun: "minute", ms: MINUTE_MS, origin: 0},
  h: {noun: "hour", ms: HOUR_MS, origin: 0},
  d: {noun: "day", ms: DAY_MS, origin: 0},
  w: {noun: "week", ms: 7 * DAY_MS, origin: FIRST_MONDAY},
  mo: {noun: "month", ms: 30 * DAY_MS, origin: 0},
};

const MONTH_FORMAT = createFormat({month: "long", year: "numeric"});
const DAY_FORMAT = createFormat({dateStyle: "medium"});
const MINUTE_FORMAT = createFormat({dateStyle: "medium", timeStyle: "short"});
const SECOND_FORMAT = createFormat({dateStyle: "medium", timeStyle: "medium"});

// The short labels on a chart's axis.
const MONTH_TICK = createFormat({month: "short", year: "numeric"});
const DAY_TICK = createFormat({day: "numeric", month: "short"});
const MINUTE_TICK = createFormat({timeStyle: "short"});
const SECOND_TICK = createFormat({timeStyle: "medium"});

/**
 * The length of a counter's windows, such as "1d". Windows are numbered as they are on the node.
 *
 *   ms               the length in milliseconds
 *   noun             what to call one window, such as "day" or "5-minute window"
 *   followsCalendar  true for days, weeks and months; smaller units are aligned to UTC instead
 */
export class Width {
  #size;
  #unit;

  constructor(text) {
    const [unitSymbol] = text.match(/[a-z]+/);
    this.#size = parseInt(text, 10);
    this.#unit = UNITS[unitSymbol];
    this.ms = this.#size * this.#unit.ms;
    this.noun = this.#size === 1 ? this.#unit.noun : `${this.#size}-${this.#unit.noun} window`;
    this.followsCalendar = this.#unit.ms >= DAY_MS;
  }

  /** Return the number of the window that contains a time. */
  windowAt(time) {
    if (this.#unit === UNITS.mo) {
      const date = new Date(time);
      const monthsSinceEpoch = (date.getUTCFullYear() - EPOCH_YEAR) * 12 + date.getUTCMonth();
      return Math.floor(monthsSinceEpoch / this.#size);
    }
    return Math.floor((time - this.#unit.origin) / this.ms);
  }

  /** Return the time at which the window with a given number starts. */
  startOf(window) {
    if (this.#unit === UNITS.mo) return Date.UTC(EPOCH_YEAR, window * this.#size);
    return this.#unit.origin + window * this.ms;
  }

  /** Return the start of the window that contains a time, or of the window `offset` after that. */
  floor(time, offset = 0) {
    return this.startOf(this.windowAt(time) + offset);
  }

  /** Return whether a range consists of whole windows. */
  divides({start, end}) {
    return this.floor(start) === start && this.floor(end) === end;
  }

  /** Return the range of a window, given the node's label for it, which is its start time. */
  parseWindow(label) {
    const time = parseWallClock(label);
    if (!this.followsCalendar) return {start: time, end: time + this.ms};

    // Round down, because a day starts at 01:00 where daylight saving time skips midnight.
    return {start: this.floor(time), end: this.floor(time, 1)};
  }

  /** Return the number of windows from the one with a label through `now`, which is GET /time. */
  countSince(label, now) {
    // Hours and smaller units follow Unix time, so that a change of the wall clock cannot skip any.
    const [first, last] = this.followsCalendar
      ? [parseWallClock(label), parseWallClock(now.local)]
      : [Date.parse(label), Date.parse(now.local)];
    return this.windowAt(last) - this.windowAt(first) + 1;
  }

  /** Return the API's {from, to} for the windows that overlap a range of whole days or windows. */
  toQuery(days, timeZone) {
    if (this.followsCalendar) {
      return {from: formatIsoDate(days.start), to: formatIsoDate(days.end)};
    }

    const firstInstant = findStartOfDay(days.start, timeZone);
    const lastInstant = findStartOfDay(days.end, timeZone) - 1;
    const fromMs = this.floor(firstInstant);
    const toMs = this.floor(lastInstant, 1);
    return {from: fromMs / 1000, to: toMs / 1000};
  }
}

export const DAYS = new Width("1d");
export const WEEKS = new Width("1w");
export const MONTHS = new Width("1mo");

/** Return the Unix time, in milliseconds, at which a day begins in a time zone. */
function findStartOfDay(midnight, timeZone) {
  // The Swedish locale writes dates in ISO order, which parseWallClock() can read.
  const toWallClock = instant => parseWallClock(new Date(instant).toLocaleString("sv", {timeZone}));
  const utcOffsetAt = instant => toWallClock(instant) - instant;

  // The offset may change around this midnight, so try the offsets of the days before and after.
  const offsets = [utcOffsetAt(midnight - DAY_MS), utcOffsetAt(midnight + DAY_MS)];
  const candidates = offsets.map(offset => midnight - offset);
  const candidatesInDay = candidates.filter(instant => toWallClock(instant) >= midnight);
  return Math.min(...candidatesInDay);
}

/** Return the time in a label such as "2026-11-01T01:00:00-07:00", ignoring its offset. */
export function parseWallClock(label) {
  const withoutOffset = label.slice(0, "YYYY-MM-DDThh:mm:ss".length);
  return Date.parse(`${withoutOffset}Z`);
}

/** Return the date of a time as "2026-11-01". */
export function formatIsoDate(time) {
  return new Date(time).toISOString().slice(0, "YYYY-MM-DD".length);
}

/** Return a time as a date, with only as much of the time of day as is needed. */
export function formatTime(time) {
  if (time % DAY_MS === 0) return DAY_FORMAT.format(time);
  if (time % MINUTE_MS === 0) return MINUTE_FORMAT.format(time);
  return SECOND_FORMAT.format(time);
}

/** Return a range as "November 2026", "2 – 8 Nov 2026" or "2 Nov 2026, 09:00–10:00". */
export function formatRange(range) {
  const {start, end} = range;
  if (MONTHS.divides(range)) return MONTH_FORMAT.formatRange(start, end - 1);
  if (DAYS.divides(range)) return DAY_FORMAT.formatRange(start, end - 1);

  const isWholeMinutes = start % MINUTE_MS === 0 && end % MINUTE_MS === 0;
  const format = isWholeMinutes ? MINUTE_FORMAT : SECOND_FORMAT;
  return format.formatRange(start, end);
}

/**
 * Return the start of a window as briefly as its Width allows: "Nov 2026", "2 Nov" or "09:00".
 * With `needsDate`, a time has its date on a second line.
 */
export function formatTick(start, width, {needsDate}) {
  if (width.ms >= MONTHS.ms && MONTHS.floor(start) === start) return MONTH_TICK.format(start);
  if (width.followsCalendar || start % DAY_MS === 0) return DAY_TICK.format(start);

  const time = (width.ms < MINUTE_MS ? SECOND_TICK : MINUTE_TICK).format(start);
  return needsDate ? `${time}\n${DAY_TICK.format(start)}` : time;
}

function createFormat(options) {
  return new Intl.DateTimeFormat("en-GB", {...options, timeZone: "UTC"});
}
