// The counter list and its recent history.

let counterValues = new Map(); // a windowed counter maps to its current window's value
let partialValues = new Map(); // the pages received so far during a refresh
let nextPageStart = null;
let isListLoaded = false;
let isListTruncated = false; // see MAX_NAMES
let trendsByName = new Map(); // see collectTrends()
let listRows = []; // see groupCounters()
let firstRow = 0; // index of the first visible row

async function loadCounters() {
  if (isListTruncated) return loadLargest();
  let path = `counts?limit=${PAGE_SIZE}`;
  if (nextPageStart !== null) path += `&start=${encodeURIComponent(nextPageStart)}`;
  const {counts, next} = await request(path);
  for (const [name, value] of Object.entries(counts)) partialValues.set(name, value);
  nextPageStart = next;
  isListTruncated = next !== null && partialValues.size >= MAX_NAMES;
  if (!isListLoaded) setDue(loadCounters, IMMEDIATELY);
  if (next === null) finishLoading(partialValues);
}

async function loadLargest() {
  const prefix = encodeURIComponent(byId("filter").value);
  const {counts} = await request(`counts?order=value&limit=${PAGE_SIZE}&prefix=${prefix}`);
  finishLoading(new Map(Object.entries(counts)));
}

function finishLoading(loaded) {
  const limit = findCounterLimit();
  if (limit && !isListTruncated) limit.size = loaded.size; // fresher than the metrics
  counterValues = loaded;
  partialValues = new Map();
  isListLoaded = true;
  const intervalMs = counterValues.size > LONG_LIST_SIZE ? LONG_LIST_INTERVAL_MS : LIST_INTERVAL_MS;
  setDue(loadCounters, Date.now() + intervalMs);
  showCounters();
  showSelection();
  // The total excludes windowed counters, so select one if there is nothing else.
  const hasOnlyWindows = listRows.length > 0 && listRows.every(row => row.isWindowed);
  if (!selectedName && hasOnlyWindows) location.replace(`#${encodeName(listRows[0].name)}`);
}

const findCounterLimit = () => limits.find(({name}) => name === "counters");

// Group counters by base name: orders, orders@1h and orders@1d share a row.
function groupCounters() {
  const groups = new Map();
  for (const name of counterValues.keys()) {
    const series = parseSeries(name);
    const base = series?.base ?? name;
    if (!groups.has(base)) groups.set(base, {name: base, series: []});
    if (series) groups.get(base).series.push(series);
  }
  for (const row of groups.values()) {
    row.series.sort((one, other) => one.seconds - other.seconds);
    // Display the plain counter, or else the one with the widest windows.
    row.isWindowed = !counterValues.has(row.name);
    row.counter = row.isWindowed ? row.series.at(-1).name : row.name;
    row.value = counterValues.get(row.counter);
    row.trend = trendsByName.get(row.counter) ?? [];
    row.rate = computeRate(row.trend);
  }
  return groups;
}

function sortRows(groups) {
  const filter = byId("filter").value.toLowerCase();
  const order = byId("order").value;
  const rows = [...groups.values()].filter(row => row.name.toLowerCase().includes(filter));
  rows.sort((one, other) => one.name < other.name ? -1 : 1);
  if (order !== "name") rows.sort((one, other) => Number(other[order]) - Number(one[order]));
  return rows;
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
    const shown = new Set(listRows.map(row => row.name));
    newCount = sorted.filter(row => !shown.has(row.name)).length;
    listRows = listRows.map(row => groups.get(row.name) ?? row);
  } else {
    listRows = sorted;
  }
  byId("new").hidden = newCount === 0;
  setText(byId("new"), `Show ${newCount} new`);
  showListSize(groups.size);
  showRows();
}

function resetList() {
  firstRow = 0;
  listRows = sortRows(groupCounters());
  byId("new").hidden = true;
  showRows();
}

function showListSize(size) {
  const isEmpty = isListLoaded && size === 0 && !isListTruncated;
  const total = (isListTruncated && findCounterLimit()?.size) || size;
  setText(byId("size"), `${formatCount(total)} counter${total === 1 ? "" : "s"}`);
  document.querySelector("main").hidden = !isListLoaded;
  for (const id of ["list", "chart", "value"]) byId(id).hidden = isEmpty;
  if (isEmpty) byId("commands").open = true;
  byId("filter").hidden = size <= 20 && byId("filter").value === "";
  byId("filter").placeholder = isListTruncated ? "Starts with" : "Filter";
}

function showRows() {
  if (firstRow >= listRows.length) firstRow = 0;
  const end = Math.min(firstRow + ROWS_PER_PAGE, listRows.length);
  const body = byId("rows");
  const unused = new Map([...body.children].map(element => [element.dataset.name, element]));
  listRows.slice(firstRow, end).forEach((row, index) => {
    const element = unused.get(row.name) ?? createRow(row.name);
    unused.delete(row.name);
    if (body.children[index] !== element) body.insertBefore(element, body.children[index] ?? null);
    fillRow(element, row);
  });
  for (const element of unused.values()) element.remove();
  byId("pager").hidden = listRows.length <= ROWS_PER_PAGE;
  byId("previous").disabled = firstRow === 0;
  byId("next").disabled = end === listRows.length;
  const position = `${firstRow + 1}–${end} of ${formatCount(listRows.length)}`;
  setText(byId("position"), isListTruncated ? `${position} largest` : position);
}

function turnPage(step) {
  firstRow += step * ROWS_PER_PAGE;
  showRows();
}

function createRow(name) {
  const characters = [...name]; // keeps surrogate pairs together
  // CSS truncates only the first span, so the end of a long name stays visible.
  const split = characters.length > 16 ? characters.length - 8 : characters.length;
  const select = () => { location.hash = encodeName(name); };
  const pick = createButton("", select, {className: "pick", title: name});
  pick.append(create("span", {className: "start"}, characters.slice(0, split).join("")));
  pick.append(create("span", {}, characters.slice(split).join("")));
  const addOne = () => increment(add.dataset.counter, 1);
  const add = createButton("+1", addOne, {ariaLabel: `+1 to ${name}`});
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
  pick.ariaPressed = String(row.name === selectedName);
  for (const badge of pick.querySelectorAll("small")) badge.remove();
  pick.append(...row.series.map(series => create("small", {}, series.width)));
  element.querySelector(".bars").setAttribute("d", drawTrend(row.trend));
  setText(element.querySelector(".rate"), row.rate === 0 ? "–" : formatRate(row.rate));

  const count = formatCount(row.value);
  const period = row.isWindowed ? [create("small", {}, row.series.at(-1).currentLabel), " "] : [];
  const cell = element.querySelector(".count");
  setChildren(cell, [...period, count.length > 30 ? formatCompact(Number(row.value)) : count]);
  cell.classList.toggle("long", count.length > 16);

  const add = element.querySelector(".add");
  add.hidden = !isEditing || isOffline;
  add.firstChild.dataset.counter = row.counter;
}

// Return the SVG path of a sparkline.
function drawTrend(deltas) {
  const peak = Math.max(1, ...deltas.map(Math.abs));
  const heights = deltas.map(delta => 10 * Math.abs(delta) / peak);
  return heights.map((height, index) => `M${index} 10v${-height}h.8v${height}z`).join("");
}

async function loadHistory() {
  const requested = selectedName;
  const response = {values: [], sum: [], latest: {}};
  if (requested !== selectedName) return;
  selectedSamples = requested ? padHistory(response) : response.sum;
  trendsByName = collectTrends(response.latest);
  if (counterValues.size > LONG_LIST_SIZE) updateValuesFromHistory(response.latest);
  const isLongList = trendsByName.size > LONG_LIST_SIZE;
  if (isLongList) setDue(loadHistory, Date.now() + LONG_HISTORY_INTERVAL_MS);
  showCounters();
  showSelection();
}

// A counter's history starts at its first change. Pad it with its initial value, unless the node
// may have dropped earlier samples.
function padHistory({values: samples, sum, latest}) {
  if (Object.keys(latest).length >= MAX_HISTORIES) return samples;
  const missing = Math.max(0, sum.length - samples.length);
  return [...Array(missing).fill(samples[0] ?? 0), ...samples];
}

// Return the last minute's deltas by name, summing the windows of each series. The history calls
// a window visits@1h:60/490512, whereas the list omits the index and the default :60.
function collectTrends(latest) {
  const trends = new Map();
  for (const [name, samples] of Object.entries(latest)) {
    const listedName = name.includes("@") ? name.replace(/(:60)?\/\d+$/, "") : name;
    const deltas = listDeltas(samples);
    const padded = [...Array(RATE_STEPS - deltas.length).fill(0), ...deltas];
    const subtotals = trends.get(listedName);
    trends.set(listedName, padded.map((delta, index) => delta + (subtotals?.[index] ?? 0)));
  }
  return trends;
}

// Long lists are rarely reloaded, so their values are taken from the history in between.
function updateValuesFromHistory(latest) {
  for (const [name, samples] of Object.entries(latest)) {
    const isTotal = name === "";
    if (!isTotal && !name.includes("@")) counterValues.set(name, samples.at(-1));
  }
}

function listDeltas(samples) {
  return samples.slice(1).map((value, index) => Number(BigInt(value) - BigInt(samples[index])));
}

const sumOf = numbers => numbers.reduce((sum, number) => sum + number, 0);
const computeRate = deltas => sumOf(deltas.slice(-RATE_STEPS)) / (RATE_STEPS * STEP_S);
