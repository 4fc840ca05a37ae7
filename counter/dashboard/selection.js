// The headline panel, which shows one counter or the total.

let selectedName = ""; // a base name, or "" for all counters
let selectedValue = null; // the plain counter's value
let selectedSamples = []; // one per STEP_S, oldest first
let chartRange = {}; // {label, barCount}, plus stepsPerBar for rates or series for windows
let chartWindows = []; // [start, value] for each bar
let windowSeconds = 0; // the current window's length, which varies for months

function readHash() {
  let name = "";
  try {
    name = decodeURIComponent(location.hash.slice(1));
  } catch {} // ignore a malformed fragment
  selectedName = name.split("@")[0];
  selectedValue = null;
  selectedSamples = [];
  selectRange("");
  showCounters();
  runNow(loadStatus, loadWindows, loadHistory);
}

// Return the selection's windowed counters, narrowest first.
function listSeries() {
  if (!selectedName) return [];
  const names = [...counterValues.keys()].filter(name => name.startsWith(`${selectedName}@`));
  return names.map(parseSeries).sort((one, other) => one.seconds - other.seconds);
}

// Return the time ranges that the chart can show for the selection.
function listRanges() {
  const allSeries = listSeries();
  const ranges = [];
  if (allSeries.length === 0 || counterValues.has(selectedName)) {
    ranges.push({label: "15 min", barCount: 90, stepsPerBar: 1});
    ranges.push({label: "1 h", barCount: 60, stepsPerBar: 6});
  }
  for (const series of allSeries) {
    const {keep, seconds, unit, width} = series;
    const maxBars = keep + 1; // past windows plus the current one
    const period = seconds === unit.seconds ? unit.name : `× ${width}`;
    for (const barCount of new Set([Math.min(unit.defaultBars, maxBars), maxBars])) {
      ranges.push({label: `${barCount} ${period}`, barCount, series});
    }
  }
  return ranges;
}

function selectRange(label) {
  chartRange = listRanges().find(other => other.label === label) ?? listRanges()[0];
  chartWindows = [];
  hoveredIndex = null;
  showSelection();
}

async function loadWindows() {
  const requested = chartRange;
  const {series, barCount} = requested;
  if (!series) return setDue(loadWindows, Infinity); // selecting a range reschedules this job
  const response = await request(`count/${encodeName(series.name)}?last=${barCount}`);
  if (requested !== chartRange) return;
  chartWindows = response.windows;
  windowSeconds = response.window.seconds;
  showSelection();
}

function showSelection() {
  const ranges = listRanges();
  if (!ranges.some(other => other.label === chartRange.label)) {
    chartRange = ranges[0];
    setDue(loadWindows, IMMEDIATELY);
  }
  setChildren(byId("ranges"), ranges.map(createRangeButton));
  const isEmpty = isListLoaded && counterValues.size === 0;
  const defaultHeading = isEmpty ? "Waiting for the first increment" : "All counters";
  setText(byId("name"), selectedName || defaultHeading);
  showValue();
  showCommands();
  showChart();
  showPermissions();
}

function createRangeButton({label}) {
  return create("button", {type: "button", ariaPressed: String(label === chartRange.label)}, label);
}

// Return the headline value, or null if it has not loaded yet.
function getHeadlineValue() {
  if (chartRange.series) return chartWindows.at(-1)?.[1] ?? null;
  if (selectedName) return selectedValue ?? counterValues.get(selectedName) ?? null;
  if (isListTruncated) return selectedSamples.at(-1) ?? null;
  let sum = 0n;
  for (const [name, value] of counterValues) {
    if (!name.includes("@")) sum += BigInt(value);
  }
  return sum;
}

function showValue() {
  const value = getHeadlineValue();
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
  if (chartRange.series) {
    const [currentStart] = chartWindows.at(-1);
    const end = Date.parse(currentStart) + windowSeconds * 1000;
    const remaining = formatDuration(Math.max(0, end - Date.now()) / 1000);
    const total = chartWindows.reduce((sum, [, count]) => sum + BigInt(count), 0n);
    return [
      [`${chartRange.series.currentLabel} (UTC), ${remaining} left`, ""],
      [`last ${chartRange.label}`, formatCount(total)],
    ];
  }
  const facts = [];
  for (const {name, width, currentLabel} of listSeries()) {
    if (CURRENT_LABELS[width]) facts.push([currentLabel, formatCount(counterValues.get(name))]);
  }
  const deltas = listDeltas(selectedSamples);
  if (deltas.length > 0) {
    facts.push([`last ${formatDuration(STEP_S * deltas.length)}`, formatAmount(sumOf(deltas))]);
    facts.push(["now", formatRate(computeRate(deltas))]);
  }
  return facts;
}

function showCommands() {
  const base = new URL(".", location.href).href;
  const name = encodeName(selectedName || "orders").replaceAll("'", "%27");
  const curl = apiToken ? 'curl -H "Authorization: Bearer $TOKEN"' : "curl";
  const lines = [`${curl} -X POST '${base}increment/${name}'`, `${curl} '${base}count/${name}'`];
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
