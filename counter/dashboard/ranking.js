// The ranked list. A counter's detail opens inside its row.

import {byId, create, setChildren} from "dashboard/dom.js";
import {formatCount, pluralize} from "dashboard/format.js";
import {MAX_ROWS} from "dashboard/report.js";
import {createNameLinks, linkTo} from "dashboard/view.js";

const NO_COUNTER = "@"; // not a name; without any, the default counter would open

export class Ranking {
  #panel;
  #rows = new Map(); // by counter name, in the order shown

  constructor(panel) {
    this.#panel = panel;
  }

  /** Show a report's counters. Unless `mayReorder`, rows stay put while the user is at them. */
  show(report, mayReorder) {
    const {counters, only} = report;
    byId("ranking").hidden = counters.length === 0 || only !== null;
    showHeadings(report);

    const isInUse = byId("rows").matches(":hover, :has(:focus-visible)");
    const values = new Map(counters.map(counter => [counter.name, counter]));
    const keptNames = isInUse && !mayReorder ? this.#rows.keys() : [];
    const names = [...new Set([...keptNames, ...values.keys()])].filter(name => values.has(name));
    this.#rows = new Map(names.map(name => [name, this.#rows.get(name) ?? createRow(name)]));
    arrange(byId("rows"), [...this.#rows.values()]);

    const largest = Math.max(1, ...counters.map(({value}) => Math.abs(Number(value))));
    for (const counter of counters) {
      const row = this.#rows.get(counter.name);
      row.style.setProperty("--share", Math.abs(Number(counter.value)) / largest);
      fillRow(row, counter, report);
    }
    if (report.opened) this.#showDetail(report);
    else this.#panel.element.remove();
  }

  #showDetail({opened, detail}) {
    this.#panel.show(detail, opened);
    const row = this.#rows.get(opened.name);
    if (row.contains(this.#panel.element)) return;
    row.append(this.#panel.element);
    if (row.matches(":focus-within")) row.scrollIntoView({block: "nearest"});
  }
}

function createRow(name) {
  const button = create("button", {className: "value", type: "button"});
  const line = create("div", {className: "line"}, create("span", {className: "name"}), button);
  line.onclick = event => {
    if (event.target.matches("a")) return;
    button.focus({preventScroll: true});
    location.replace(linkTo({counter: button.ariaExpanded === "true" ? NO_COUNTER : name}));
  };
  return create("li", {}, line);
}

function fillRow(row, counter, {kind, opened, summary: {span}}) {
  const isIncomplete = span && span.current - counter.keep > span.first;
  const badge = isIncomplete ? create("small", {}, "incomplete") : "";
  setChildren(row.querySelector(".name"), ...createNameLinks(counter.base, kind), " ", badge);
  const button = row.querySelector(".value");
  setChildren(button, formatCount(counter.value));
  button.ariaLabel = `${counter.base}: ${button.textContent}`;
  button.ariaExpanded = String(counter === opened);
}

function showHeadings({counters, summary: {size, span}}) {
  const isWhole = counters.length >= size;
  const title = isWhole ? pluralize(size, "counter") : `Top ${formatCount(counters.length)}`;
  const more = counters.length < MAX_ROWS
    ? create("a", {href: linkTo({limit: counters.length * 4})}, "Show more")
    : "Narrow the filter, or download the CSV, to see the rest.";
  setChildren(byId("ranking-title"), title);
  setChildren(byId("column"), String(span ?? "All time"));
  setChildren(byId("more"), more);
  byId("more").hidden = isWhole;
}

/** Make `rows` the children of `list`, touching it only if they differ. */
function arrange(list, rows) {
  const isInPlace = (row, position) => row === list.children[position];
  if (rows.length !== list.children.length || !rows.every(isInPlace)) {
    const focused = document.activeElement;
    list.replaceChildren(...rows);
    focused.focus({preventScroll: true});
  }
}
