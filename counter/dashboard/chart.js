// The bar chart.

const AXIS_WIDTH = 46;
const AXIS_HEIGHT = 22;

let bars = []; // {start, value, label, isCurrent}
let hovered = null; // the index of the bar under the pointer

function listWindowBars() {
  return windows.map(([start, count], index) => {
    const isCurrent = index === windows.length - 1;
    const label = `${formatWindowTime(start)} UTC: ${formatCount(count)}`;
    return {start, value: Number(count), label: isCurrent ? `${label} so far` : label, isCurrent};
  });
}

function listRateBars() {
  const changes = listChanges(hour);
  const barS = range.steps * STEP_S;
  const endS = Math.floor(Date.now() / 1000 / STEP_S) * STEP_S;
  const found = [];
  for (let past = range.bars; past > 0; past--) { // counts down to the newest bar
    const first = changes.length - past * range.steps;
    const inBar = changes.slice(Math.max(0, first), Math.max(0, first + range.steps));
    const perSecond = addUp(inBar) / barS;
    const start = (endS - past * barS) * 1000;
    const time = new Date(start).toLocaleTimeString("en-GB");
    const label = inBar.length === 0 ? `${time}: no data` : `${time}: ${formatRate(perSecond)}`;
    found.push({start, value: perSecond, label, isCurrent: false});
  }
  return found;
}

function formatWindowTime(start) {
  const options = {timeZone: "UTC", day: "numeric", month: "short"};
  if (range.series.seconds < 86400) Object.assign(options, {hour: "2-digit", minute: "2-digit"});
  if (range.series.seconds * range.bars > 300 * 86400) options.year = "2-digit";
  return new Date(start).toLocaleString("en-GB", options);
}

// Round up to an axis limit whose half is also a round number.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 4, 6, 10].find(factor => factor * power >= value);
}

// Return the y-axis limits as [top, bottom].
function findExtremes() {
  const counts = bars.map(bar => bar.value);
  const highest = Math.max(0, ...counts);
  const lowest = Math.min(0, ...counts);
  if (highest === 0 && lowest === 0) return [range.series ? 2 : .2, 0];
  return [highest && roundUp(highest), lowest && -roundUp(-lowest)];
}

function showChart() {
  const {width, height} = byId("plot").getBoundingClientRect();
  if (width === 0) return;
  bars = range.series ? listWindowBars() : listRateBars();
  const [top, bottom] = findExtremes();
  const plotHeight = height - AXIS_HEIGHT;
  const barWidth = (width - AXIS_WIDTH) / Math.max(1, bars.length);
  const x = index => AXIS_WIDTH + index * barWidth;
  const y = value => plotHeight * (top - value) / (top - bottom);
  const drawBar = ({value}, index) =>
    `M${x(index)} ${y(0)}V${y(value)}h${barWidth > 4 ? barWidth - 1 : barWidth}V${y(0)}z`;
  const past = bars.map((bar, index) => bar.isCurrent ? "" : drawBar(bar, index)).join("");
  const current = bars.map((bar, index) => bar.isCurrent ? drawBar(bar, index) : "").join("");
  const ticks = new Set([top, bottom < 0 ? 0 : top / 2, bottom]);
  byId("drawing").replaceChildren(
    ...[...ticks].flatMap(value => drawTick(value, y(value), width)),
    ...drawTimes(x, height),
    createShape("path", {class: "bars", d: past}),
    createShape("path", {class: "current", d: current}),
    createShape("rect", {class: "hovered", width: Math.max(2, barWidth), height: plotHeight}),
  );
  showHovered();
}

function drawTick(value, y, width) {
  const text = range.series || value === 0 ? shorten(value) : `${shorten(value)}/s`;
  const line = createShape("line", {x1: AXIS_WIDTH, x2: width, y1: y, y2: y});
  return [line, createShape("text", {x: AXIS_WIDTH - 6, y: y + 4, "text-anchor": "end"}, text)];
}

// Return three or four x-axis labels, depending on the width.
function drawTimes(x, height) {
  const last = x(bars.length) < 450 ? 2 : 3;
  if (bars.length <= last) return [];
  const labels = [];
  for (let place = 0; place <= last; place++) {
    const {start} = bars[Math.round(place * (bars.length - 1) / last)];
    const text = range.series ? formatWindowTime(start) : formatClock(start);
    const anchor = {0: "start", [last]: "end"}[place] ?? "middle";
    const position = {x: x(place * bars.length / last), y: height - 4, "text-anchor": anchor};
    labels.push(createShape("text", position, text));
  }
  return labels;
}

function showHovered() {
  const index = hovered ?? bars.length - 1;
  const mark = byId("drawing").querySelector(".hovered");
  if (!bars[index]) return;
  const barWidth = (byId("plot").clientWidth - AXIS_WIDTH) / bars.length;
  mark.setAttribute("x", AXIS_WIDTH + index * barWidth);
  mark.setAttribute("visibility", hovered === null ? "hidden" : "visible");
  setText(byId("readout"), bars[index].label);
  byId("plot").ariaValueMax = String(bars.length - 1);
  byId("plot").ariaValueNow = String(index);
  byId("plot").ariaValueText = bars[index].label;
}

function pointTo(index) {
  hovered = Math.max(0, Math.min(bars.length - 1, index));
  showHovered();
}

function pointByMouse(event) {
  const {left, width} = byId("plot").getBoundingClientRect();
  const part = (event.clientX - left - AXIS_WIDTH) / (width - AXIS_WIDTH);
  pointTo(Math.floor(part * bars.length));
}

function pointByKey(event) {
  const step = {ArrowLeft: -1, ArrowRight: 1}[event.key];
  if (!step) return;
  event.preventDefault();
  pointTo((hovered ?? bars.length - 1) + step);
}
