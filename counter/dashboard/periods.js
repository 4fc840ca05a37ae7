// Periods and windows. Times are Unix milliseconds, calendars are UTC, and ends are exclusive.

import {pluralize} from "dashboard/format.js";

const DAY_MS = 86_400_000;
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
  w: {ms: 7 * DAY_MS, noun: "week", adjective: "weekly", tick: DATE, preset: "12-months"},
  mo: {ms: 31 * DAY_MS, noun: "month", adjective: "monthly", tick: MONTH, preset: "12-months"},
};

const createFormat = fields => new Intl.DateTimeFormat("en-GB", {...fields, timeZone: "UTC"});

/** The length of a counter's windows, such as "1d". Windows are numbered as on the server. */
export class Width {
  #count;
  #unit;
  #origin;
  #fullFormat;
  #tickFormat;

  constructor(text) {
    this.#count = parseInt(text);
    this.#unit = UNITS[text.replace(/\d+/, "")];
    const {ms, noun, adjective, tick, preset} = this.#unit;
    const full = this.#unit === UNITS.mo ? {month: "long"} : {...DATE, ...tick};
    this.#origin = this.#unit === UNITS.w ? FIRST_MONDAY : 0;
    this.ms = this.#count * ms; // approximate for months
    this.noun = this.#count === 1 ? noun : `${this.#count}-${noun} window`;
    this.adjective = this.#count === 1 ? adjective : `${this.#count}-${noun}`;
    this.#tickFormat = createFormat(tick);
    this.#fullFormat = createFormat({...full, year: "numeric"});
    this.defaultPreset = preset;
  }

  indexAt(time) {
    if (this.#unit !== UNITS.mo) return Math.floor((time - this.#origin) / this.ms);
    const date = new Date(time);
    return Math.floor(((date.getUTCFullYear() - 1970) * 12 + date.getUTCMonth()) / this.#count);
  }

  startOf(index) {
    if (this.#unit === UNITS.mo) return Date.UTC(1970, index * this.#count);
    return this.#origin + index * this.ms;
  }

  /** Return the time that the windows from `first` up to `stop` cover, as text. */
  formatWindows(first, stop = first + 1) {
    // People include the last day in a range of dates, but not the last hour in one of times.
    const end = this.startOf(stop) - (this.#unit.ms >= DAY_MS ? 1 : 0);
    return this.#fullFormat.formatRange(this.startOf(first), end);
  }

  formatTick(index) {
    return this.#tickFormat.format(this.startOf(index));
  }
}

const [DAYS, WEEKS, MONTHS] = ["1d", "1w", "1mo"].map(text => new Width(text));

// A preset runs from its `first` to its `last` day, week or month. The current one is number 0.
export const PRESETS = new Map([
  ["today", {label: "Today", unit: DAYS, first: 0, last: 0}],
  ["this-week", {label: "This week", unit: WEEKS, first: 0, last: 0}],
  ["7-days", {label: "7 days", unit: DAYS, first: -6, last: 0}],
  ["30-days", {label: "30 days", unit: DAYS, first: -29, last: 0}],
  ["this-month", {label: "This month", unit: MONTHS, first: 0, last: 0}],
  ["last-month", {label: "Last month", unit: MONTHS, first: -1, last: -1}],
  ["12-months", {label: "12 months", unit: MONTHS, first: -11, last: 0}],
]);

export const formatIsoDate = time => new Date(time).toISOString().slice(0, 10);

/**
 * Return the period that `text` names, as {preset, start, end}. It is a key of PRESETS, or two
 * inclusive dates such as "2026-11-01..2026-11-15". The default suits windows of this `width`.
 */
export function parsePeriod(text, width, now) {
  const dates = /^(\d{4}-\d\d-\d\d)\.\.(\d{4}-\d\d-\d\d)$/.exec(text)?.slice(1).map(Date.parse);
  if (dates?.every(date => date >= 0)) {
    return {preset: null, start: Math.min(...dates), end: Math.max(...dates) + DAY_MS};
  }
  const preset = PRESETS.has(text) ? text : width.defaultPreset;
  const {unit, first, last} = PRESETS.get(preset);
  const current = unit.indexAt(now);
  const endOfToday = DAYS.startOf(DAYS.indexAt(now) + 1);
  const end = Math.min(unit.startOf(current + last + 1), endOfToday);
  return {preset, start: unit.startOf(current + first), end};
}

/**
 * The windows that stand for a period, from index `first` up to `stop`. They may cover more than
 * the period because a window cannot be split, or less because only `keep` past ones are retained.
 */
export class Span {
  constructor(period, width, keep, now) {
    // Clients east of UTC may already be counting in tomorrow's date.
    const latest = width.ms < DAY_MS ? now : now + DAY_MS;
    const wantedFirst = width.indexAt(period.start);
    this.width = width;
    this.current = width.indexAt(now);
    this.oldest = Math.max(0, this.current - keep);
    this.first = Math.max(wantedFirst, this.oldest);
    this.stop = width.indexAt(Math.min(period.end - 1, latest)) + 1;
    this.isEmpty = this.first >= this.stop;
    this.includesNow = this.first <= this.current && this.current < this.stop;

    const startsEarly = width.startOf(this.first) < period.start;
    const endsLate = Math.min(width.startOf(this.stop), now) > period.end;
    this.notes = [];
    if (wantedFirst < this.oldest) {
      this.notes.push(`History is kept for only ${pluralize(keep, width.noun)}.`);
    }
    if (startsEarly || endsLate) {
      this.notes.push(`A ${width.noun} cannot be split, so this covers more than you chose.`);
    }
  }

  /** Return the API parameters that select these windows, or those from an earlier `first`. */
  toQuery(first = this.first) {
    // The oldest window could expire before the request arrives, but `last` moves with the time.
    if (first === this.oldest && this.stop === this.current + 1) return {last: this.stop - first};
    return {from: this.width.startOf(first) / 1000, to: this.width.startOf(this.stop) / 1000};
  }

  toString() {
    return this.width.formatWindows(this.first, this.stop);
  }
}
