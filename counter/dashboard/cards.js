// Draws a report: as a tile on the first page, or as a page of its own.

import {createActions, createDownloadButton} from "dashboard/actions.js";
import {createChart} from "dashboard/chart.js";
import {create, styled} from "dashboard/dom.js";
import {formatCount, formatPercent, formatValue} from "dashboard/format.js";
import {DAY_MS, formatRange} from "dashboard/periods.js";
import {createLink, createPageLink} from "dashboard/view.js";

const NO_HISTORY = "To keep a history, count in a name with a window, such as visits@1d.";

/** Return whether a tile lists its entries. A lone "visitors/all" would repeat its total. */
export function hasList({group, rows}) {
  return !group.isCounter && !(group.isUnique && rows?.length <= 1);
}

export function createTile(report) {
  const {group, total, rows} = report;
  const title = create("h2", {}, createPageLink(group.link, group.title));
  const tile = styled("section", "tile card", createSummary(report, title));
  if (total) tile.append(createChart(report), ...createHint(report));
  if (hasList(report) && rows?.length > 0) {
    const all = createPageLink(group.link, `See all ${formatCount(total.size)}`);
    const heading = styled("div", "heading", create("h3", {}, `Top in ${group.title}`), all);
    tile.append(styled("div", "top", heading, createRows(report)));
  }
  return tile;
}

/** Return the cards of a group's own page. `splits` come from loadSplits(). */
export function createPage(report, {splits, by, permissions}) {
  const {group, total, rows} = report;
  const summary = createSummary(report, create("h2", {}, group.title));
  const card = styled("section", "page card", summary);
  if (!total) return [card];
  if (group.width || !group.isCounter) card.append(createDownloadButton(report, by));
  if (group.isCounter) card.append(createActions(report, permissions));
  card.append(createChart(report), ...createHint(report));
  if (!group.width) card.append(styled("p", "hint", NO_HISTORY));
  if (rows.length === 0) return [card];
  const heading = styled("div", "heading", create("h3", {}, `Top in ${group.title}`));
  if (splits.length > 1 || by) heading.append(createSplitChoice(splits, by));
  return [card, styled("section", "list card", heading, createRows(report, by))];
}

/** Explain why a unique total is less than its bars suggest. */
function createHint({group, total}) {
  if (!group.isUnique || total.windows.length === 1) return [];
  return [styled("p", "hint", `Whoever returns another ${group.width.noun} counts only once.`)];
}

function createSummary({group, total, comparison, notes}, title) {
  const number = styled("span", "total", total ? formatValue(total) : "–");
  number.style.setProperty("--characters", number.textContent.length); // so that all digits fit
  return styled("div", "summary",
    styled("div", "title", title, create("small", {}, describeKind(group, total))),
    styled("p", "figures", number, ...createBadge(comparison ?? {})),
    styled("p", "before", ...comparison ? describeComparison(comparison, total) : []),
    styled("ul", "notes", ...notes.map(note => create("li", {}, note))));
}

function describeKind({isCounter, isUnique, width}, total) {
  const words = [];
  if (isUnique) words.push("unique");
  else if (!isCounter) words.push("total");
  if (total?.isEstimate) words.push("estimated");
  if (!width) words.push("all time");
  else if (width.ms !== DAY_MS) words.push(`counted per ${width.noun}`);
  return words.join(", ");
}

/** Return a badge such as "↑ 12%", or nothing if there is no fair percentage. */
function createBadge({before, after}) {
  if (!before || !after || before.value <= 0) return [];
  const difference = Number(BigInt(after.value) - BigInt(before.value));
  if (difference === 0) return [styled("span", "badge", "No change")];
  const percent = formatPercent(Math.abs(difference) / Number(before.value));
  const [style, arrow] = difference > 0 ? ["rise", "↑"] : ["fall", "↓"];
  return [styled("span", `badge ${style}`, `${arrow}\u00a0${percent}`)];
}

/** Return text such as "vs. 1,204 in October 2026". */
function describeComparison({before, after}, total) {
  if (!before) return ["The period before is no longer kept"];
  const isOneDay = before.end - before.start === DAY_MS;
  const when = create("span", {}, `${isOneDay ? "on" : "in"} ${formatRange(before)}`);
  const parts = ["vs. ", create("b", {}, formatValue(before)), " ", when];
  if (after === total) return parts;
  return [after ? `${formatValue(after)} before today, ` : "so far, ", ...parts];
}

function createRows({group, rows}, by) {
  const largest = Math.max(1, ...rows.map(row => Math.abs(Number(row.value))));
  return styled("ol", "rows", ...rows.map(row => {
    const name = createRowName(group, row.member, by);
    name.className = "name";
    name.style.setProperty("--share", Math.abs(Number(row.value)) / largest);
    return create("li", {}, name, styled("span", "value", formatValue(row)));
  }));
}

function createRowName(group, member, by) {
  if (!by) return createPageLink(member.link, describeEntry(group.shorten(member)));
  // The names that are too short to have this segment share a row, which no pattern can open.
  if (member.segments.length < by) return create("span", {}, "(none)");
  const label = member.segments.slice(by - 1).join("/").replace(/\/\*$/, "/…");
  return createPageLink(member.link, label || "/");
}

/** Explain the overflow counter, and keep a made-up name from reversing the text around it. */
function describeEntry(name) {
  if (name === "(other)") return "(other: no room for new names)";
  return name.replace(/\p{Bidi_Control}/gu, "\ufffd");
}

function createSplitChoice(splits, by) {
  const toLink = (position, ...label) => {
    const link = createLink({by: position, limit: ""}, ...label);
    link.ariaCurrent = position === by;
    return link;
  };
  const links = splits.map(({position, example}) => {
    return toLink(String(position), `Part ${position} `, create("small", {}, `like ${example}`));
  });
  const choice = {className: "segmented", ariaLabel: "Group by"};
  return styled("div", "splits",
    create("small", {}, "Group by"), create("nav", choice, toLink("", "Full name"), ...links));
}
