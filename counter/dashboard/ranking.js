// The ranked list. A counter's detail opens inside its row.

import {arrange, byId, create, setChildren} from "dashboard/dom.js";
import {formatCount, pluralize} from "dashboard/format.js";
import {ROWS} from "dashboard/report.js";
import {createLink, createNameLinks, linkTo, readView} from "dashboard/view.js";

export class Ranking {
  #panel;
  #rows = new Map(); // by counter name, in the order shown

  constructor(panel) {
    this.#panel = panel;
  }

  /** Show a report's counters. In the same view, rows stay put while the user is at them. */
  show(report, isSameView) {
    const {counters: ranked, opened, only} = report;
    const counters = opened && !ranked.includes(opened) ? [...ranked, opened] : ranked;
    byId("ranking").hidden = counters.length === 0 || only !== null;
    showHeadings(report);

    const names = counters.map(counter => counter.name);
    const keepsOrder = isSameView && byId("rows").matches(":hover, :has(:focus-visible)");
    const keptNames = keepsOrder ? [...this.#rows.keys()].filter(name => names.includes(name)) : [];
    const toEntry = name => [name, this.#rows.get(name) ?? createRow(name)];
    this.#rows = new Map([...new Set([...keptNames, ...names])].map(toEntry));
    arrange(byId("rows"), [...this.#rows.values()]);

    const largest = Math.max(1, ...counters.map(({value}) => Math.abs(Number(value))));
    for (const counter of counters) {
      const row = this.#rows.get(counter.name);
      row.style.setProperty("--share", Math.abs(Number(counter.value)) / largest);
      row.classList.toggle("unranked", !ranked.includes(counter));
      fillRow(row, counter, report);
    }
    if (opened) this.#showDetail(report);
    else this.#panel.element.remove();
  }

  #showDetail({opened, detail}) {
    this.#panel.show(detail, opened);
    const row = this.#rows.get(opened.name);
    if (row.contains(this.#panel.element)) return;
    row.append(this.#panel.element);
    row.scrollIntoView({block: "nearest"});
  }
}

function createRow(name) {
  const button = create("button", {className: "value", type: "button"});
  const line = create("div", {className: "line"}, create("span", {className: "name"}), button);
  line.onclick = event => {
    if (event.target.matches("a")) return;
    button.focus({preventScroll: true});
    location.replace(linkTo({counter: readView().counter === name ? "" : name}));
  };
  return create("li", {}, line);
}

function fillRow(row, counter, {segment, opened, summary: {span}}) {
  const isIncomplete = span && span.currentAtNode - counter.keep > span.first;
  const badge = isIncomplete ? create("small", {}, "incomplete") : "";
  const name = createNameLinks(counter.base, segment);
  // The home page is called "views/" too, and must not look like the total.
  if (counter.base === segment.name) name.push(" ", create("em", {}, "(this exact name)"));
  setChildren(row.querySelector(".name"), ...name, " ", badge);
  const button = row.querySelector(".value");
  setChildren(button, formatCount(counter.value));
  button.ariaLabel = `${counter.base}: ${button.textContent}`;
  button.ariaExpanded = String(counter === opened);
}

function showHeadings({counters, summary: {size, span}}) {
  const isWhole = counters.length >= size;
  const title = isWhole ? pluralize(size, "counter") : `Top ${formatCount(counters.length)}`;
  const more = counters.length < ROWS.max
    ? createLink({limit: counters.length * 4}, {}, "Show more")
    : "Narrow the filter, or download the CSV, to see the rest.";
  setChildren(byId("ranking-title"), title);
  setChildren(byId("column"), String(span ?? "All time"));
  setChildren(byId("more"), isWhole ? "" : more);
}
