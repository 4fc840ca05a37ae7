// The headline panel, which shows one counter or the total.

let selected = ""; // a base name, or "" for all counters
let selectedValue = null; // the plain counter's value
let range = {}; // {label, bars, steps}, or {label, bars, series} for windows
let windows = []; // [start, value] for each bar
let windowSeconds = 0; // the current window's length, which varies for months

function readHash() {
  let name = "";
  try {
    name = decodeURIComponent(location.hash.slice(1));
  } catch {} // ignore a malformed fragment
  selected = name.split("@")[0];
  selectedValue = null;
  hour = [];
  selectRange("");
  showCounters();
  runNow(loadStatus, loadWindows, loadHistory);
}

// Return the selection's windowed counters, narrowest first.
function listSeries() {
  const names = [...values.keys()].filter(name => selected && name.startsWith(`${selected}@`));
  return names.map(parseSeries).sort((one, other) => one.seconds - other.seconds);
}

// Return the time ranges that the chart can show for the selection.
function listRanges() {
  const series = listSeries();
  const ranges = [];
  if (series.length === 0 || values.has(selected)) {
    ranges.push({label: "15 min", bars: 90, steps: 1}, {label: "1 h", bars: 60, steps: 6});
  }
  for (const one of series) {
    const all = one.keep + 1; // including the current window
    const isUnit = one.seconds === one.unit.seconds;
    const period = isUnit ? one.unit.name : `× ${one.width}`;
    for (const count of new Set([Math.min(one.unit.defaultBars, all), all])) {
      ranges.push({label: `${count} ${period}`, bars: count, series: one});
    }
  }
  return ranges;
}

function selectRange(label) {
  range = listRanges().find(other => other.label === label) ?? listRanges()[0];
  windows = [];
  hovered = null;
  showSelected();
}

async function loadWindows() {
  const requested = range;
  if (!requested.series) return setDue(loadWindows, Infinity); // until another range is selected
  const response = await request(`count/${encodeName(range.series.name)}?last=${range.bars}`);
  if (requested !== range) return;
  windows = response.windows;
  windowSeconds = response.window.seconds;
  showSelected();
}

function showSelected() {
  const ranges = listRanges();
  if (!ranges.some(other => other.label === range.label)) {
    range = ranges[0];
    setDue(loadWindows, 0);
  }
  setChildren(byId("ranges"), ranges.map(createRangeButton));
  const isEmpty = isLoaded && values.size === 0;
  setText(byId("name"), selected || (isEmpty ? "Waiting for the first increment" : "All counters"));
  showValue();
  showCommands();
  showChart();
  showPermissions();
}

function createRangeButton({label}) {
  return create("button", {type: "button", ariaPressed: String(label === range.label)}, label);
}

// Return the headline value, or null if it has not loaded yet.
function findValue() {
  if (range.series) return windows.at(-1)?.[1] ?? null;
  if (selected) return selectedValue ?? values.get(selected) ?? null;
  if (hasTooMany) return hour.at(-1) ?? null;
  let sum = 0n;
  for (const [name, value] of values) {
    if (!name.includes("@")) sum += BigInt(value);
  }
  return sum;
}

function showValue() {
  const value = findValue();
  const text = value === null ? "–" : formatCount(value);
  // Let long numbers wrap between digit groups.
  const groups = text.split(/(?<=,)/).flatMap(group => [group, create("wbr")]);
  setChildren(byId("value"), groups);
  byId("value").style.setProperty("--digits", text.length);
  const facts = value === null ? [] : listFacts();
  setChildren(byId("facts"), facts.map(([label, figure]) => {
    return create("li", {}, `${label} `, create("b", {}, figure));
  }));
  showTitle();
}

// Return the [label, figure] pairs shown under the headline value.
function listFacts() {
  if (range.series) {
    const end = Date.parse(windows.at(-1)[0]) + windowSeconds * 1000;
    const rest = formatDuration(Math.max(0, end - Date.now()) / 1000);
    const sum = windows.reduce((part, [, count]) => part + BigInt(count), 0n);
    return [
      [`${range.series.current} (UTC), ${rest} to go`, ""],
      [`in ${range.label}`, formatCount(sum)],
    ];
  }
  const facts = [];
  for (const {name, width, current} of listSeries()) {
    if (CURRENT[width]) facts.push([current, formatCount(values.get(name))]);
  }
  const changes = listChanges(hour);
  if (changes.length > 0) {
    facts.push([`last ${formatDuration(STEP_S * changes.length)}`, formatAmount(addUp(changes))]);
    facts.push(["now", formatRate(computeRate(changes))]);
  }
  return facts;
}

function showCommands() {
  const home = new URL(".", location.href).href;
  const name = encodeName(selected || "orders").replaceAll("'", "%27");
  const curl = token ? 'curl -H "Authorization: Bearer $TOKEN"' : "curl";
  const lines = [`${curl} -X POST '${home}increment/${name}'`, `${curl} '${home}count/${name}'`];
  if (byId("command-list").textContent.startsWith(lines[0])) return;
  byId("command-list").replaceChildren(...lines.map(createCommand));
}

function createCommand(line) {
  const copy = async () => {
    await navigator.clipboard.writeText(line);
    showToast("Copied");
  };
  const hidden = !navigator.clipboard; // requires a secure context
  return create("li", {}, create("code", {}, line), createButton("Copy", copy, {hidden}));
}
