// Settings, DOM helpers and formatting.

// To keep the load low, requests are sequential, limited to two per second, and paused while the
// tab is hidden.
const MIN_PAUSE_MS = 500;
const TIMEOUT_MS = 4000;
const STATUS_INTERVAL_MS = 1900; // problems must show within two seconds
const READINESS_INTERVAL_MS = 2000; // polled only until the node is ready
const WINDOWS_INTERVAL_MS = 3000;
const LIST_INTERVAL_MS = 2500;
const LONG_LIST_INTERVAL_MS = 120000;
const HISTORY_INTERVAL_MS = 10000;
const LONG_HISTORY_INTERVAL_MS = 60000;
const LIMITS_INTERVAL_MS = 300000;

const PAGE_SIZE = 1000; // counters per response
const MAX_NAMES = 10000; // above this, only the largest counters are loaded
const LONG_LIST_SIZE = 200; // longer lists use the LONG_ intervals
const ROWS_PER_PAGE = 50;

const STEP_S = 10; // the node's sampling interval
const MAX_HISTORIES = 500; // the node samples this many recently changed counters
const RATE_STEPS = 6; // rates and sparklines cover the last minute

const DAY_S = 86400;
const DEFAULT_KEEP = 60; // the number of past windows that a node retains
const UNITS = {
  s: {seconds: 1, name: "seconds", defaultBars: 60},
  m: {seconds: 60, name: "minutes", defaultBars: 60},
  h: {seconds: 3600, name: "hours", defaultBars: 24},
  d: {seconds: DAY_S, name: "days", defaultBars: 30},
  w: {seconds: 7 * DAY_S, name: "weeks", defaultBars: 12},
  mo: {seconds: 30 * DAY_S, name: "months", defaultBars: 12}, // approximate; for sorting and labels
};
const CURRENT_LABELS = {
  "1s": "this second", "1m": "this minute", "1h": "this hour",
  "1d": "today", "1w": "this week", "1mo": "this month",
};

const byId = id => document.getElementById(id);

function create(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

function createButton(text, onClick, properties = {}) {
  const button = create("button", {type: "button", ...properties}, text);
  button.addEventListener("click", onClick);
  return button;
}

function createShape(tag, attributes, text = "") {
  const shape = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) shape.setAttribute(name, value);
  shape.textContent = text;
  return shape;
}

// Replacing an element drops its focus and makes screen readers repeat it, so these two functions
// skip updates that change nothing.
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function setChildren(parent, children) {
  const wanted = create("div", {}, ...children);
  if (parent.innerHTML !== wanted.innerHTML) parent.replaceChildren(...wanted.childNodes);
}

// Counts can exceed Number.MAX_SAFE_INTEGER. Such numbers are tagged with a NUL, which no name can
// contain, and revived as BigInts.
function parseJson(text) {
  const stringOrNumber = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g;
  const tag = token => /^-?\d{16,}$/.test(token) ? `"\\u0000${token}"` : token;
  return JSON.parse(text.replace(stringOrNumber, tag), (_, value) => {
    const isTagged = typeof value === "string" && value.startsWith("\0");
    return isTagged ? BigInt(value.slice(1)) : value;
  });
}

const formatCount = count => count.toLocaleString("en");
const formatAmount = amount => amount < 0 ? formatCount(amount) : `+${formatCount(amount)}`;

// Format a number compactly, such as 12.3K.
function formatCompact(number) {
  const notation = Math.abs(number) < 1e15 ? "compact" : "scientific";
  return number.toLocaleString("en", {notation, maximumSignificantDigits: 3});
}

function formatRate(perSecond) {
  const isSlow = perSecond !== 0 && Math.abs(perSecond) < .05;
  return isSlow ? `${formatCompact(perSecond * 3600)}/h` : `${formatCompact(perSecond)}/s`;
}

function formatDuration(seconds) {
  const minutes = Math.floor(seconds / 60);
  const hours = Math.floor(minutes / 60);
  if (minutes < 1) return `${Math.floor(seconds)}\u00a0s`;
  if (hours < 1) return `${minutes}\u00a0min`;
  if (hours < 24) return `${hours}\u00a0h ${minutes % 60}\u00a0min`;
  return `${Math.floor(hours / 24)}\u00a0d ${hours % 24}\u00a0h`;
}

const formatClock = time => new Date(time).toLocaleTimeString("en-GB", {timeStyle: "short"});

// Percent-encode a counter name, keeping its slashes.
const encodeName = name => name.split("/").map(encodeURIComponent).join("/");

// Parse a windowed name such as visits@1h:400. Returns null for a plain name.
function parseSeries(name) {
  const match = /^(.*)@(\d+)(mo|[smhdw])(?::(\d+))?$/.exec(name);
  if (!match) return null;
  const [, base, count, unit, keep] = match;
  const width = count + unit;
  return {
    name, base, width, unit: UNITS[unit],
    seconds: count * UNITS[unit].seconds,
    keep: Number(keep ?? DEFAULT_KEEP),
    currentLabel: CURRENT_LABELS[width] ?? `this ${width} window`,
  };
}
