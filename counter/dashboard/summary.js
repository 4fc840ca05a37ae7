// The top card of a report: what it covers, its total and its CSV. Tiles use the same wording.

import {request} from "dashboard/api.js";
import {byId, create, openDialog, setChildren} from "dashboard/dom.js";
import {capitalize, formatCount, formatPercent, pluralize} from "dashboard/format.js";
import {formatIsoDate} from "dashboard/periods.js";
import {createLink, createNameLinks} from "dashboard/view.js";

export function showSummary(report) {
  const {segment, summary: {total, size, span}, only} = report;
  const root = createLink({prefix: "", window: ""}, {className: "root"}, "All");
  const name = createNameLinks(only?.base ?? segment.name, segment);
  const coverage = segment.counters === 0
    ? ["Nothing has been counted yet. Try it:"]
    : [String(span ?? "All time"), describeSize(segment, size)];
  setChildren(byId("subject"), root, ...name, only ? "" : "…");
  showTotal(byId("total"), total);
  setChildren(byId("coverage"), ...coverage.map(text => create("span", {}, text)));
  byId("download").hidden = only !== null && !span; // there is only one number
  byId("download").onclick = () => download(report).catch(error => {
    openDialog({title: "Could not download the CSV", text: error.message});
  });
}

/** Show a number in a font that is small enough for all of its digits. */
export function showTotal(element, total) {
  setChildren(element, total === undefined ? "–" : formatCount(total));
  element.style.setProperty("--characters", element.textContent.length);
}

export function describeSize({adjective, counters}, size) {
  const noun = `${adjective} counter`;
  if (counters === 1 && size <= 1) return capitalize(noun);
  return size === 0 ? `${capitalize(noun)}s` : `Sum of ${pluralize(size, noun)}`;
}

/** Return a reading's change as elements: the amount, what it is relative to, and the details. */
export function describeChange({comparison, span}) {
  if (!comparison) return [];
  const {before, after} = comparison;
  const {width, period, notes} = span;
  if (!after) return [`Previous ${width.noun}: `, create("b", {}, formatCount(before.total))];

  const difference = Number(after.total - BigInt(before.total));
  const ratio = Math.abs(difference) / Number(before.total);
  const arrow = difference > 0 ? "↑" : "↓";
  let [change, link] = [`${arrow} ${formatPercent(ratio)}`, "vs."];
  if (difference === 0) change = "No change";
  else if (before.total <= 0) [change, link] = [`${arrow} from ${formatCount(before.total)}`, "in"];
  const unit = span.stop - span.first === 1 ? width.noun : "period";
  const versus = (notes.length === 0 && period.versus) || `previous ${unit}`;
  const [now, then] = [after, before].map(({total, label}) => `${formatCount(total)} (${label})`);
  const rule = span.isRunning ? `Comparing only finished ${width.noun}s: ` : "";
  const details = create("small", {}, `${rule}${now} vs. ${then}`);
  return [create("b", {className: "badge"}, change), ` ${link} ${versus} `, details];
}

/** Save the view as CSV. A plain link would not do, because it cannot carry the token. */
async function download({query, segment, summary: {span}}) {
  const times = span ? [span.width.startOf(span.first), span.width.startOf(span.stop) - 1] : [];
  const days = times.map(time => formatIsoDate(span.width.zone.toWall(time)));
  const subject = segment.name.match(/[\p{L}\p{N}]+/gu)?.join("-") ?? "counters";
  const csv = await request("counts", {...query, format: "csv"});
  const href = URL.createObjectURL(new Blob([csv], {type: "text/csv"}));
  create("a", {href, download: `${[subject, ...days].join("_")}.csv`}).click();
  URL.revokeObjectURL(href);
}
