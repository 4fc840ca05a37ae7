// The bar chart.

const AXIS_WIDTH = 46;
const AXIS_HEIGHT = 22;

let chartBars = []; // {start, value, label, isCurrent}
let hoveredIndex = null;

function listWindowBars(windows, range) {
  return windows.map(([start, count], index) => {
    const isCurrent = index === windows.length - 1;
    const label = `${formatWindowTime(start, range)} UTC: ${formatCount(count)}`;
    return {start, value: Number(count), label: isCurrent ? `${label} so far` : label, isCurrent};
  });
}

function listRateBars(samples, {barCount, stepsPerBar}) {
  const deltas = listDeltas(samples);
  const barSeconds = stepsPerBar * STEP_S;
  const endSeconds = Math.floor(Date.now() / 1000 / STEP_S) * STEP_S;
  const bars = [];
  for (let barsAgo = barCount; barsAgo > 0; barsAgo--) {
    const offset = deltas.length - barsAgo * stepsPerBar;
    const barDeltas = deltas.slice(Math.max(0, offset), Math.max(0, offset + stepsPerBar));
    const rate = sumOf(barDeltas) / barSeconds;
    const start = (endSeconds - barsAgo * barSeconds) * 1000;
    const time = new Date(start).toLocaleTimeString("en-GB");
    const label = `${time}: ${barDeltas.length === 0 ? "no data" : formatRate(rate)}`;
    bars.push({start, value: rate, label, isCurrent: false});
  }
  return bars;
}

function formatWindowTime(start, {series, barCount}) {
  const options = {timeZone: "UTC", day: "numeric", month: "short"};
  if (series.seconds < DAY_S) Object.assign(options, {hour: "2-digit", minute: "2-digit"});
  if (series.seconds * barCount > 300 * DAY_S) options.year = "2-digit";
  return new Date(start).toLocaleString("en-GB", options);
}

// Round up to an axis limit whose half is also a round number.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 4, 6, 10].find(factor => factor * power >= value);
}

function computeAxisLimits(bars, defaultTop) {
  const values = bars.map(bar => bar.value);
  const max = Math.max(0, ...values);
  const min = Math.min(0, ...values);
  if (max === 0 && min === 0) return {top: defaultTop, bottom: 0};
  return {top: max > 0 ? roundUp(max) : 0, bottom: min < 0 ? -roundUp(-min) : 0};
}

function showChart() {
  const {width, height} = byId("plot").getBoundingClientRect();
  if (width === 0) return;
  chartBars = chartRange.series
    ? listWindowBars(chartWindows, chartRange)
    : listRateBars(selectedSamples, chartRange);
  const {top, bottom} = computeAxisLimits(chartBars, chartRange.series ? 2 : .2);
  const plotHeight = height - AXIS_HEIGHT;
  const barWidth = (width - AXIS_WIDTH) / Math.max(1, chartBars.length);
  const x = index => AXIS_WIDTH + index * barWidth;
  const y = value => plotHeight * (top - value) / (top - bottom);
  const drawBar = ({value}, index) =>
    `M${x(index)} ${y(0)}V${y(value)}h${barWidth > 4 ? barWidth - 1 : barWidth}V${y(0)}z`;
  const drawBars = isCurrent =>
    chartBars.map((bar, index) => bar.isCurrent === isCurrent ? drawBar(bar, index) : "").join("");
  const ticks = new Set([top, bottom < 0 ? 0 : top / 2, bottom]);
  byId("drawing").replaceChildren(
    ...[...ticks].flatMap(value => drawTick(value, y(value), width)),
    ...drawTimeLabels(x, height),
    createShape("path", {class: "bars", d: drawBars(false)}),
    createShape("path", {class: "current", d: drawBars(true)}),
    createShape("rect", {class: "hovered", width: Math.max(2, barWidth), height: plotHeight}),
  );
  showHovered();
}

function drawTick(value, y, width) {
  const unit = chartRange.series || value === 0 ? "" : "/s";
  const text = formatCompact(value) + unit;
  const line = createShape("line", {x1: AXIS_WIDTH, x2: width, y1: y, y2: y});
  return [line, createShape("text", {x: AXIS_WIDTH - 6, y: y + 4, "text-anchor": "end"}, text)];
}

// Return three or four x-axis labels, depending on the width.
function drawTimeLabels(x, height) {
  const lastTick = x(chartBars.length) < 450 ? 2 : 3;
  if (chartBars.length <= lastTick) return [];
  const labels = [];
  for (let tick = 0; tick <= lastTick; tick++) {
    const {start} = chartBars[Math.round(tick * (chartBars.length - 1) / lastTick)];
    const text = chartRange.series ? formatWindowTime(start, chartRange) : formatClock(start);
    let anchor = "middle";
    if (tick === 0) anchor = "start";
    if (tick === lastTick) anchor = "end";
    const position = {x: x(tick * chartBars.length / lastTick), y: height - 4};
    labels.push(createShape("text", {...position, "text-anchor": anchor}, text));
  }
  return labels;
}

function showHovered() {
  const index = hoveredIndex ?? chartBars.length - 1;
  const highlight = byId("drawing").querySelector(".hovered");
  if (!chartBars[index]) return;
  const barWidth = (byId("plot").clientWidth - AXIS_WIDTH) / chartBars.length;
  highlight.setAttribute("x", AXIS_WIDTH + index * barWidth);
  highlight.setAttribute("visibility", hoveredIndex === null ? "hidden" : "visible");
  setText(byId("readout"), chartBars[index].label);
  byId("plot").ariaValueMax = String(chartBars.length - 1);
  byId("plot").ariaValueNow = String(index);
  byId("plot").ariaValueText = chartBars[index].label;
}

function hoverBar(index) {
  hoveredIndex = Math.max(0, Math.min(chartBars.length - 1, index));
  showHovered();
}

function handleChartPointer(event) {
  const {left, width} = byId("plot").getBoundingClientRect();
  const fraction = (event.clientX - left - AXIS_WIDTH) / (width - AXIS_WIDTH);
  hoverBar(Math.floor(fraction * chartBars.length));
}

function handleChartKey(event) {
  const step = {ArrowLeft: -1, ArrowRight: 1}[event.key];
  if (!step) return;
  event.preventDefault();
  hoverBar((hoveredIndex ?? chartBars.length - 1) + step);
}
