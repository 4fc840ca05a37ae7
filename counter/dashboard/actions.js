// The buttons on a group's page: +1, Set, Delete and Download.

import {DEFAULT_NAME, NO_RESPONSE, getToken, request, write} from "dashboard/api.js";
import {create, openDialog, styled} from "dashboard/dom.js";
import {formatValue} from "dashboard/format.js";
import {formatIsoDate, formatRange} from "dashboard/periods.js";

/** The event that the window gets after the user has changed a counter. */
export const EDITED = "counter-edited";

function createButton(className, label, onclick) {
  return create("button", {type: "button", className, onclick}, label);
}

/** Return the buttons that change a counter, as far as the token permits. */
export function createActions({group, total}, {mayCount, mayWrite}) {
  const actions = styled("div", "actions");
  // An increment goes to the current window, so in a past period it would seem to do nothing.
  if (mayCount(group.name) && total.isRunning && !group.isUnique) {
    const command = styled("code", "command", formatCommand(group.name));
    actions.append(createButton("add primary", "+1", () => addOne(group)), command);
  }
  if (mayWrite(group.name)) {
    if (!group.isUnique) actions.append(createButton("set", "Set…", () => askToSet(group, total)));
    actions.append(createButton("delete", "Delete…", () => askToDelete(group)));
  }
  return actions;
}

async function edit(method, endpoint, {name}, query) {
  await write(method, `${endpoint}/${encodeURIComponent(name)}`, query);
  dispatchEvent(new Event(EDITED));
}

function addOne(counter) {
  edit("POST", "increment", counter).catch(({status, message}) => {
    const title = status === NO_RESPONSE ? "The +1 was not confirmed" : "Could not add 1";
    openDialog({title, text: message});
  });
}

function askToSet(counter, {windows}) {
  const {base, width} = counter;
  const input = create("input", {required: true, pattern: "-?[0-9][0-9,]*", autofocus: true});
  const toOption = each => new Option(`${formatRange(each)}: ${formatValue(each)}`, each.label);
  const choice = width && create("select", {}, ...windows.map(toOption).reverse());
  openDialog({
    title: `Set ${base}`,
    text: `This replaces ${width ? `one ${width.noun}'s count` : "its value"}, on every node.`,
    fields: {...choice && {When: choice}, "New value": input},
    verb: "Set",
    action: () => edit("POST", "reset", counter, {
      to: input.value.replaceAll(",", ""),
      ...choice && {at: choice.value},
    }),
  });
}

function askToDelete(counter) {
  const loss = counter.width ? "its whole history, not only this period" : "its value";
  openDialog({
    title: `Delete ${counter.base}?`,
    text: `This erases ${loss}, on every node. It cannot be undone.`,
    verb: "Delete",
    action: () => edit("DELETE", "count", counter),
  });
}

/** Return the shell command that adds 1 to a counter. */
function formatCommand(name) {
  const path = encodeURIComponent(name).replace(/%2F|%40/g, decodeURIComponent);
  const url = new URL(name === DEFAULT_NAME ? "increment" : `increment/${path}`, location.href);
  const word = /[!'()*[]/.test(url) ? `'${url.href.replaceAll("'", "%27")}'` : url;
  return `curl -X POST ${word}${getToken() ? ' -H "Authorization: Bearer $TOKEN"' : ""}`;
}

/** Return the button that saves a report as CSV. A plain link could not carry the token. */
export function createDownloadButton(report, by) {
  const explain = error => openDialog({title: "Could not download the CSV", text: error.message});
  return createButton("download", "Download CSV", () => download(report, by).catch(explain));
}

async function download({group, total}, by) {
  const query = {...group.query, ...total.query, ...by && {by}};
  const csv = await request("counts", {...query, format: "csv"});
  const subject = group.base.match(/[\p{L}\p{N}]+/gu)?.join("-") ?? "counters";
  const days = group.width ? [total.start, total.end - 1].map(formatIsoDate) : [];
  const href = URL.createObjectURL(new Blob([csv], {type: "text/csv"}));
  create("a", {href, download: `${[subject, ...days].join("_")}.csv`}).click();
  URL.revokeObjectURL(href);
}
