// The top card: what the view covers, its total and its CSV.

import {request} from "dashboard/api.js";
import {byId, create, openDialog, setChildren} from "dashboard/dom.js";
import {capitalize, formatCount, pluralize} from "dashboard/format.js";
import {formatIsoDate} from "dashboard/periods.js";
import {createLink, createNameLinks} from "dashboard/view.js";

export function showSummary(report) {
  const total = formatCount(report.summary.total);
  setChildren(byId("subject"), ...createSubject(report));
  setChildren(byId("total"), total);
  setChildren(byId("coverage"), ...describeCoverage(report).map(text => create("span", {}, text)));
  byId("total").style.setProperty("--characters", total.length);
  byId("download").onclick = () => download(report).catch(error => {
    openDialog({title: "Could not download the CSV", text: error.message});
  });
}

function createSubject({prefix, kind, only}) {
  if (!prefix) return only ? createNameLinks(only.base, kind) : [`All ${kind.adjective} counters`];
  const name = createNameLinks(only?.base ?? prefix, kind);
  return [createLink({prefix: ""}, {className: "root"}, "All"), ...name, only ? "" : "…"];
}

function describeCoverage({kind, only, summary: {size, span}}) {
  if (kind.counters === 0) return ["Nothing has been counted yet. Try it:"];
  const noun = `${kind.adjective} counter`;
  const when = span ? `${span}${span.includesNow ? ", so far" : ""} (UTC)` : "All time";
  return [when, only ? capitalize(noun) : `Sum of ${pluralize(size, noun)}`];
}

/** Save the view as CSV. A plain link would not do, because it cannot carry the token. */
async function download({query, prefix, summary: {span}}) {
  const days = span ? [span.width.startOf(span.first), span.width.startOf(span.stop) - 1] : [];
  const subject = prefix.match(/[\p{L}\p{N}]+/gu)?.join("-") ?? "counters";
  const csv = await request("counts", {...query, format: "csv"});
  const href = URL.createObjectURL(new Blob([csv], {type: "text/csv"}));
  create("a", {href, download: `${[subject, ...days.map(formatIsoDate)].join("_")}.csv`}).click();
  URL.revokeObjectURL(href);
}
