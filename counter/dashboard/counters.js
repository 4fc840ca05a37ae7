// The counter list and its recent history.

let values = new Map(); // by name; windowed counters show their current window
let pending = new Map(); // the pages received so far during a refresh
let nextName = null; // the cursor for the next page
let isLoaded = false;
let hasTooMany = false; // if so, only the largest are loaded
let trends = new Map(); // last minute's changes, by name
let rows = []; // see groupCounters()
let firstRow = 0; // index of the first visible row

async function loadCounters() {
  if (hasTooMany) return loadLargest();
  let path = `counts?limit=${PAGE_SIZE}`;
  if (nextName !== null) path += `&start=${encodeURIComponent(nextName)}`;
  const {counts, next} = await request(path);
  for (const [name, value] of Object.entries(counts)) pending.set(name, value);
  nextName = next;
  hasTooMany = next !== null && pending.size >= MAX_NAMES;
  if (!isLoaded) setDue(loadCounters, 0); // fetch the remaining pages immediately
  if (next === null) finishLoading(pending);
}

async function loadLargest() {
  const prefix = encodeURIComponent(byId("filter").value);
  const {counts} = await request(`counts?order=value&limit=${PAGE_SIZE}&prefix=${prefix}`);
  finishLoading(new Map(Object.entries(counts)));
}

function finishLoading(loaded) {
  const limit = findCounterLimit();
  if (limit && !hasTooMany) limit.size = loaded.size; // fresher than the metrics
  values = loaded;
  pending = new Map();
  isLoaded = true;
  const intervalMs = values.size > LONG_LIST ? LONG_LIST_INTERVAL_MS : LIST_INTERVAL_MS;
  setDue(loadCounters, Date.now() + intervalMs);
  showCounters();
  showSelected();
  // The total excludes windowed counters, so select one if there is nothing else.
  const hasOnlyWindows = rows.length > 0 && rows.every(row => row.counter !== row.name);
  if (!selected && hasOnlyWindows) location.replace(`#${encodeName(rows[0].name)}`);
}

const findCounterLimit = () => limits.find(({name}) => name === "counters");

// Group counters by base name: orders, orders@1h and orders@1d share a row.
function groupCounters() {
  const groups = new Map();
  for (const name of values.keys()) {
    const series = parseSeries(name);
    const base = series?.base ?? name;
    if (!groups.has(base)) groups.set(base, {name: base, series: []});
    if (series) groups.get(base).series.push(series);
  }
  for (const row of groups.values()) {
    row.series.sort((one, other) => one.seconds - other.seconds);
    row.counter = values.has(row.name) ? row.name : row.series.at(-1).name; // the one displayed
    row.value = values.get(row.counter);
    row.trend = trends.get(row.counter) ?? [];
    row.rate = computeRate(row.trend);
  }
  return groups;
}

function sortRows(groups) {
  const part = byId("filter").value.toLowerCase();
  const order = byId("order").value;
  const found = [...groups.values()].filter(row => row.name.toLowerCase().includes(part));
  found.sort((one, other) => one.name < other.name ? -1 : 1);
  if (order !== "name") found.sort((one, other) => Number(other[order]) - Number(one[order]));
  return found;
}

// Rows must not move while hovered or focused, or a click could hit the wrong counter.
function isListFrozen() {
  return byId("list").matches(":hover") || byId("rows").querySelector(":focus-visible") !== null;
}

function showCounters() {
  const groups = groupCounters();
  const sorted = sortRows(groups);
  let newCount = 0;
  if (isListFrozen()) {
    const shown = new Set(rows.map(row => row.name));
    newCount = sorted.filter(row => !shown.has(row.name)).length;
    rows = rows.map(row => groups.get(row.name) ?? row);
  } else {
    rows = sorted;
  }
  byId("new").hidden = newCount === 0;
  setText(byId("new"), `${newCount} new – show`);
  showSize(groups.size);
  showRows();
}

function sortAgain() {
  firstRow = 0;
  rows = sortRows(groupCounters());
  byId("new").hidden = true;
  showRows();
}

function showSize(size) {
  const isEmpty = isLoaded && size === 0 && !hasTooMany;
  const total = (hasTooMany && findCounterLimit()?.size) || size;
  setText(byId("size"), `${formatCount(total)} counter${total === 1 ? "" : "s"}`);
  document.querySelector("main").hidden = !isLoaded;
  for (const id of ["list", "chart", "value"]) byId(id).hidden = isEmpty;
  if (isEmpty) byId("commands").open = true;
  byId("filter").hidden = size <= 20 && byId("filter").value === "";
  byId("filter").placeholder = hasTooMany ? "Starts with" : "Filter";
}

function showRows() {
  if (firstRow >= rows.length) firstRow = 0;
  const end = Math.min(firstRow + MAX_ROWS, rows.length);
  const body = byId("rows");
  const old = new Map([...body.children].map(element => [element.dataset.name, element]));
  rows.slice(firstRow, end).forEach((row, index) => {
    const element = old.get(row.name) ?? createRow(row.name);
    old.delete(row.name);
    if (body.children[index] !== element) body.insertBefore(element, body.children[index] ?? null);
    fillRow(element, row);
  });
  for (const element of old.values()) element.remove();
  byId("pager").hidden = rows.length <= MAX_ROWS;
  byId("previous").disabled = firstRow === 0;
  byId("next").disabled = end === rows.length;
  const position = `${firstRow + 1}–${end} of ${formatCount(rows.length)}`;
  setText(byId("position"), hasTooMany ? `${position} largest` : position);
}

function turnPage(step) {
  firstRow += step * MAX_ROWS;
  showRows();
}

function createRow(name) {
  const characters = [...name]; // keeps surrogate pairs together
  const split = characters.length > 16 ? characters.length - 8 : characters.length;
  const choose = () => { location.hash = encodeName(name); };
  const pick = createButton("", choose, {className: "pick", title: name});
  pick.append(create("span", {className: "start"}, characters.slice(0, split).join("")));
  pick.append(create("span", {}, characters.slice(split).join("")));
  const count = () => increment(add.dataset.counter, 1);
  const add = createButton("+1", count, {ariaLabel: `+1 to ${name}`});
  const trend = createShape("svg", {viewBox: "0 0 6 10", preserveAspectRatio: "none"});
  trend.append(createShape("path", {class: "bars"}));
  const row = create("tr", {}, create("th", {scope: "row"}, pick));
  for (const [className, child] of [["trend", trend], ["rate", ""], ["count", ""], ["add", add]]) {
    row.append(create("td", {className}, child));
  }
  row.dataset.name = name;
  return row;
}

function fillRow(element, row) {
  const pick = element.querySelector(".pick");
  pick.ariaPressed = String(row.name === selected);
  while (pick.children.length > 2) pick.lastChild.remove();
  pick.append(...row.series.map(series => create("small", {}, series.width)));
  element.querySelector(".bars").setAttribute("d", drawTrend(row.trend));
  setText(element.querySelector(".rate"), row.rate === 0 ? "–" : formatRate(row.rate));

  const count = formatCount(row.value);
  const isWindow = row.counter !== row.name;
  const period = isWindow ? [create("small", {}, row.series.at(-1).current), " "] : [];
  const cell = element.querySelector(".count");
  setChildren(cell, [...period, count.length > 30 ? shorten(Number(row.value)) : count]);
  cell.classList.toggle("long", count.length > 16);

  const add = element.querySelector(".add");
  add.hidden = !isEditing || isOffline;
  add.firstChild.dataset.counter = row.counter;
}

// Return the SVG path of a sparkline.
function drawTrend(changes) {
  const peak = Math.max(1, ...changes.map(Math.abs));
  const heights = changes.map(change => 10 * Math.abs(change) / peak);
  return heights.map((height, index) => `M${index} 10v${-height}h.8v${height}z`).join("");
}

let hour = []; // the selection's samples, oldest first

async function loadHistory() {
  const requested = selected;
  const response = await request(`history/${encodeName(requested || "default")}`);
  if (requested !== selected) return;
  hour = requested ? completeHistory(response) : response.sum;
  trends = collectTrends(response.latest);
  if (trends.size > LONG_LIST) setDue(loadHistory, Date.now() + LONG_HISTORY_INTERVAL_MS);
  showCounters();
  showSelected();
}

// A counter's history starts at its first change. Pad it with its initial value, unless the node
// may have dropped earlier samples.
function completeHistory({values: steps, sum, latest}) {
  if (Object.keys(latest).length >= MAX_HISTORIES) return steps;
  const missing = Math.max(0, sum.length - steps.length);
  return [...Array(missing).fill(steps[0] ?? 0), ...steps];
}

// Return the last minute's changes by name, summing the windows of each series (which have names
// such as visits@1h:60/490512).
function collectTrends(latest) {
  const found = new Map();
  for (const [name, steps] of Object.entries(latest)) {
    const listed = name.includes("@") ? name.replace(/(:60)?\/\d+$/, "") : name;
    const changes = listChanges(steps);
    const all = [...Array(RATE_STEPS - changes.length).fill(0), ...changes];
    const others = found.get(listed);
    found.set(listed, all.map((change, index) => change + (others?.[index] ?? 0)));
    // Long lists are rarely reloaded, so update them from the history.
    if (values.size > LONG_LIST && listed === name && name) values.set(name, steps.at(-1));
  }
  return found;
}

function listChanges(steps) {
  return steps.slice(1).map((value, index) => Number(BigInt(value) - BigInt(steps[index])));
}

const addUp = numbers => numbers.reduce((sum, number) => sum + number, 0);
const computeRate = changes => addUp(changes.slice(-RATE_STEPS)) / (RATE_STEPS * STEP_S);
