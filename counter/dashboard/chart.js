// A bar chart that can be read by pointer, touch, keyboard and screen reader.

import {create, setChildren} from "dashboard/dom.js";
import {capitalize, formatCompact, formatCount} from "dashboard/format.js";

const MAX_TICKS = 6;
const BAR_SHARE = 0.78; // of the space for a bar; the rest is the gap
const MAX_BAR_WIDTH = 0.08;
const MIN_HEIGHT = 0.01; // so that a small value does not look like none
const LEGEND = {partial: "Partial", context: "Not in the total"};

const percent = fraction => `${100 * fraction}%`;

export class Chart {
  #figure;
  #slider; // invisible; gives the chart its focus, its arrow keys and its spoken value
  #bars = [];
  #isPointedAt = false;

  /** `figure` is the chart's markup from index.html. */
  constructor(figure) {
    this.#figure = figure;
    this.#slider = figure.querySelector("input");
    const plot = figure.querySelector(".plot");
    plot.onpointerdown = plot.onpointermove = event => {
      const {left, width} = plot.getBoundingClientRect();
      this.#slider.value = Math.floor((event.clientX - left) / width * this.#bars.length);
      this.#showReadout(true);
    };
    // A finger leaves as soon as it is lifted, which is when the user wants to read the value.
    plot.onpointerleave = event => this.#showReadout(event.pointerType === "touch");
    this.#slider.onfocus = this.#slider.oninput = () => this.#showReadout(true);
    this.#slider.onblur = () => this.#showReadout(false);
  }

  /** Draw bars, as described in bars.js. */
  show(caption, bars) {
    this.#bars = bars;
    this.#slider.max = bars.length - 1;
    if (!this.#isPointedAt) this.#slider.value = this.#slider.max;
    const lines = chooseGridLines(...findRange(bars));
    const toY = value => (lines.at(-1) - value) / (lines.at(-1) - lines[0]);
    const levels = lines.map(value => percent(toY(value)));
    const grid = levels.map(y => createShape("line", {x2: "100%", y1: y, y2: y}));
    const legend = Object.entries(LEGEND)
      .filter(([style]) => bars.some(bar => bar.style === style))
      .map(([style, text]) => create("span", {className: `key ${style}`}, text));
    const scale = levels.map((top, line) => createLabel(formatCompact(lines[line]), {top}));
    this.#find("svg").replaceChildren(...grid, ...createRectangles(bars, toY));
    setChildren(this.#find(".scale"), ...scale);
    setChildren(this.#find(".ticks"), ...createTicks(bars));
    setChildren(this.#find(".title"), caption, " ", ...legend);
    this.#showReadout(this.#isPointedAt);
  }

  #showReadout(isPointedAt) {
    this.#isPointedAt = isPointedAt;
    const slot = Number(this.#slider.value);
    const {label, value} = this.#bars[slot];
    const parts = label ? [`${capitalize(label)}: `, create("b", {}, formatCount(value))] : [];
    setChildren(this.#find(".readout"), ...isPointedAt ? parts : []);
    this.#slider.ariaValueText = label ? `${label}: ${formatCount(value)}` : "No data";
    this.#find(".pointed")?.classList.remove("pointed");
    if (isPointedAt) this.#figure.querySelectorAll("rect")[slot].classList.add("pointed");
  }

  #find(selector) {
    return this.#figure.querySelector(selector);
  }
}

/** Draw bars into an <svg>, with no scale. */
export function drawTrend(svg, bars) {
  const [min, max] = findRange(bars);
  svg.replaceChildren(...createRectangles(bars, value => (max - value) / (max - min)));
}

function findRange(bars) {
  const values = bars.map(bar => Number(bar.value));
  return [Math.min(0, ...values), Math.max(1, ...values)];
}

/** `toY` maps a value to its distance from the top, as a fraction of the height. */
function createRectangles(bars, toY) {
  const width = Math.min(BAR_SHARE / bars.length, MAX_BAR_WIDTH);
  return bars.map((bar, slot) => {
    const value = Number(bar.value);
    const height = value === 0 ? 0 : Math.max(Math.abs(toY(value) - toY(0)), MIN_HEIGHT);
    return createShape("rect", {
      class: bar.style,
      x: percent((slot + 0.5) / bars.length - width / 2),
      y: percent(value > 0 ? toY(0) - height : toY(0)),
      width: percent(width),
      height: percent(height),
    });
  });
}

/** Return a few round integers in ascending order, which enclose `min` and `max`. */
function chooseGridLines(min, max) {
  const roughStep = Math.max((max - min) / 4, 1);
  const magnitude = 10 ** Math.floor(Math.log10(roughStep));
  const step = magnitude * [1, 2, 5, 10].find(factor => factor * magnitude >= roughStep);
  const lowest = Math.floor(min / step);
  const highest = Math.max(Math.ceil(max / step), lowest + 2);
  return Array.from({length: highest - lowest + 1}, (_, line) => (lowest + line) * step);
}

/** Label evenly spaced bars, starting far enough from the right edge for a label to fit. */
function createTicks(bars) {
  const spacing = Math.ceil(bars.length / MAX_TICKS);
  const ticks = [];
  for (let slot = Math.ceil(0.95 * bars.length) - 1; slot >= 0; slot -= spacing) {
    ticks.push(createLabel(bars[slot].tick ?? "", {left: percent((slot + 0.5) / bars.length)}));
  }
  return ticks;
}

function createLabel(text, position) {
  const label = create("span", {}, text);
  Object.assign(label.style, position);
  return label;
}

function createShape(tag, attributes) {
  const shape = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) shape.setAttribute(name, value);
  return shape;
}
