// Periods and windows. Times are in milliseconds, and ends are exclusive.

import {pluralize} from "dashboard/format.js";
import {UTC} from "dashboard/zones.js";

export const DAY_MS = 86_400_000;
const FIRST_MONDAY = -3 * DAY_MS; // the Unix epoch was a Thursday

const DATE = {day: "numeric", month: "short"};
const MONTH = {month: "short", year: "numeric"};
const MINUTE = {hour: "2-digit", minute: "2-digit"};
const SECOND = {...MINUTE, second: "2-digit"};

// `tick` is the format of the chart's axis, and `preset` the default period.
const UNITS = {
  s: {ms: 1000, noun: "second", adjective: "per-second", tick: SECOND, preset: "today"},
  m: {ms: 60_000, noun: "minute", adjective: "per-minute", tick: MINUTE, preset: "today"},
  h: {ms: 3.6e6, noun: "hour", adjective: "hourly", tick: {...DATE, ...MINUTE}, preset: "today"},
  d: {ms: DAY_MS, noun: "day", adjective: "daily", tick: DATE, preset: "30-days"},
  w: {ms: 7 * DAY_MS, noun: "week", adjective: "weekly", tick: DATE, preset: "this-week"},
  mo: {ms: 31 * DAY_MS, noun: "month", adjective: "monthly", tick: MONTH, preset: "this-month"},
};

/**
 * The length of a counter's windows, such as "1d". Windows are numbered as on the server.
 *
 * An hour is the same hour everywhere, and is shown in the viewer's zone. Days, weeks and months
 * are `isDated`: an application may count its local 3 May in the window that starts on 3 May in
 * UTC, so such a window stands for its dates in every zone.
 */
export class Width {
  #count;
  #unit;
  #origin;
  #fullFormat;
  #tickFormat;

  constructor(text, zone = UTC) {
    this.#count = parseInt(text);
    this.#unit = UNITS[text.replace(/\d+/, "")];
    const {ms, noun, adjective, tick, preset} = this.#unit;
    this.#origin = this.#unit === UNITS.w ? FIRST_MONDAY : 0;
    this.ms = this.#count * ms; // approximate for months
    this.isDated = ms >= DAY_MS;
    this.zone = this.isDated ? UTC : zone;
    this.noun = this.#count === 1 ? noun : `${this.#count}-${noun} window`;
    this.adjective = this.#count === 1 ? adjective : `${this.#count}-${noun}`;
    this.defaultPreset = preset;
    const timeZone = this.zone.name;
    const full = this.#unit === UNITS.mo ? {month: "long"} : {...DATE, ...tick};
    this.#tickFormat = new Intl.DateTimeFormat("en-GB", {...tick, timeZone});
    this.#fullFormat = new Intl.DateTimeFormat("en-GB", {...full, year: "numeric", timeZone});
  }

  indexAt(time) {
    if (this.#unit !== UNITS.mo) return Math.floor((time - this.#origin) / this.ms);
    const date = new Date(time);
    return Math.floor(((date.getUTCFullYear() - 1970) * 12 + date.getUTCMonth()) / this.#count);
  }

  /** Return the index of the window that is running for someone in a zone. */
  currentIn(zone, now) {
    return this.indexAt(this.isDated ? zone.toWall(now) : now);
  }

  startOf(index) {
    if (this.#unit === UNITS.mo) return Date.UTC(1970, index * this.#count);
    return this.#origin + index * this.ms;
  }

  /** Return the time that the windows from `first` up to `stop` cover, as text. */
  formatWindows(first, stop = first + 1) {
    // People include the last day in a range of dates, but not the last hour in one of times.
    const end = this.startOf(stop) - (this.isDated ? 1 : 0);
    return this.#fullFormat.formatRange(this.startOf(first), end);
  }

  formatStart(index) {
    return this.#fullFormat.format(this.startOf(index));
  }

  formatTick(index) {
    return this.#tickFormat.format(this.startOf(index));
  }
}

const [DAYS, WEEKS, MONTHS] = ["1d", "1w", "1mo"].map(text => new Width(text));

// A preset runs from its `first` to its `last` day, week or month. The current one is number 0.
// `versus` says what its total is compared with.
export const PRESETS = new Map([
  ["today", {label: "Today", unit: DAYS, first: 0, versus: "same hours yesterday"}],
  ["this-week", {label: "This week", unit: WEEKS, first: 0, versus: "same days last week"}],
  ["7-days", {label: "7 days", unit: DAYS, first: -6, versus: "previous 7 days"}],
  ["30-days", {label: "30 days", unit: DAYS, first: -29, versus: "previous 30 days"}],
  ["this-month", {label: "This month", unit: MONTHS, first: 0, versus: "same days last month"}],
  ["last-month", {label: "Last month", unit: MONTHS, first: -1, last: -1}],
  ["12-months", {label: "12 months", unit: MONTHS, first: -11, versus: "previous 12 months"}],
]);

export const formatIsoDate = time => new Date(time).toISOString().slice(0, 10);

/**
 * Return the period that `text` names: a key of PRESETS, or two inclusive dates such as
 * "2026-11-01..2026-11-15". Any other text stands for `defaultPreset`.
 *
 * `start`, `end` and `previousStart` are wall times in the zone. A period `isRolling` if it means
 * the latest few days or months, rather than particular dates.
 */
export function parsePeriod(text, defaultPreset, zone, now) {
  const dates = /^(\d{4}-\d\d-\d\d)\.\.(\d{4}-\d\d-\d\d)$/.exec(text)?.slice(1).map(Date.parse);
  if (dates?.every(date => date >= 0)) {
    const [start, end] = [Math.min(...dates), Math.max(...dates) + DAY_MS];
    return {preset: null, zone, start, end, previousStart: start - (end - start)};
  }
  const preset = PRESETS.has(text) ? text : defaultPreset;
  const {unit, first, last = 0, versus} = PRESETS.get(preset);
  const startOf = offset => unit.startOf(unit.currentIn(zone, now) + offset);
  const end = Math.min(startOf(last + 1), DAYS.startOf(DAYS.currentIn(zone, now) + 1));
  const previousStart = startOf(first - (last + 1 - first));
  return {preset, zone, start: startOf(first), end, previousStart, versus, isRolling: first < last};
}

/**
 * The windows that stand for a period, from index `first` up to `stop`. They may cover more than
 * the period because a window cannot be split, or less because only `keep` past ones are retained.
 */
export class Span {
  constructor(period, {width, keep}, now) {
    const [start, end] = [period.start, period.end].map(wall => width.zone.fromWall(wall));
    Object.assign(this, {period, width, now});
    this.current = width.currentIn(period.zone, now);
    this.currentAtNode = width.indexAt(now);
    // Clients east of UTC may already be counting in tomorrow's date.
    this.latest = width.indexAt(width.isDated ? now + DAY_MS : now);
    this.oldest = Math.max(0, this.currentAtNode - keep);
    this.first = Math.max(width.indexAt(start), this.oldest);
    this.stop = Math.min(width.indexAt(end - 1), this.latest) + 1;
    this.isEmpty = this.first >= this.stop;
    this.isRunning = this.includes(this.current);

    this.notes = [];
    if (width.indexAt(start) < this.oldest) {
      this.notes.push(`History covers only ${pluralize(keep, `past ${width.noun}`)}.`);
    }
    if (width.startOf(this.first) < start || (!this.isRunning && width.startOf(this.stop) > end)) {
      this.notes.push(`Rounded to whole ${width.noun}s, so this covers more than you chose.`);
    }
  }

  includes(index) {
    return this.first <= index && index < this.stop;
  }

  /**
   * Return how many of these windows have ended, and how far back those to compare them with lie.
   * On Wednesday, this week's Monday and Tuesday are compared with last week's: length 2, shift 7.
   */
  planComparison() {
    const {width, first, period} = this;
    const length = Math.min(this.stop, this.current, this.currentAtNode) - first;
    const previousFirst = width.indexAt(width.zone.fromWall(period.previousStart));
    const shift = this.isRunning ? Math.max(first - previousFirst, length) : this.stop - first;
    return {length, shift};
  }

  /** Return the API parameters that select these windows, or others of the same width. */
  toQuery(first = this.first, stop = this.stop) {
    // The oldest window could expire before the request arrives, but `last` moves with the time.
    if (first === this.oldest && stop === this.currentAtNode + 1) return {last: stop - first};
    return {from: this.width.startOf(first) / 1000, to: this.width.startOf(stop) / 1000};
  }

  toString() {
    const {width, first, isRunning} = this;
    const windows = width.formatWindows(first, this.stop);
    if (width.isDated) return isRunning ? `${windows}, so far` : windows;
    return `${isRunning ? `Since ${width.formatStart(first)}` : windows} ${width.zone.label}`;
  }
}
