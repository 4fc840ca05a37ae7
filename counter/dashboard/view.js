// The view is what the user has chosen to see. The URL's fragment holds all of it:
//
//   #prefix=views/&window=1d&period=last-month&limit=100&counter=views/home@1d
//
// Most controls are therefore plain links, and the Back button works.

import {byId, create, setChildren} from "dashboard/dom.js";
import {capitalize, formatCount} from "dashboard/format.js";
import {PRESETS, formatIsoDate} from "dashboard/periods.js";

const TYPING_PAUSE_MS = 250;

/** Return the view as an object of strings. Only `prefix` is always present. */
export function readView() {
  const fragment = location.hash.slice(1);
  const isBareName = !fragment.includes("=");
  const fields = new URLSearchParams(isBareName ? `prefix=${fragment}` : fragment);
  return {prefix: "", ...Object.fromEntries(fields)};
}

/** Return the URL of the current view with some fields changed. Empty fields are left out. */
export function linkTo(changes) {
  const fields = Object.entries({...readView(), ...changes}).filter(([, value]) => value);
  return `#${new URLSearchParams(fields)}`.replaceAll("%2F", "/").replaceAll("%40", "@");
}

/** Return a name as text and links. Each segment that ends in a slash filters by that prefix. */
export function createNameLinks(name, {window}) {
  let prefix = "";
  return name.split(/(?<=\/)(?!\/)/).map(segment => {
    prefix += segment;
    if (!segment.endsWith("/")) return create("span", {}, segment);
    const href = linkTo({prefix, window, limit: "", counter: ""});
    return create("a", {href, title: `Show only ${prefix}`, onclick: () => scroll(0, 0)}, segment);
  });
}

/** Make the filter and the dates change the view, and the filter follow it. */
export function connectControls() {
  const filter = byId("prefix");
  const showPrefix = () => { filter.value = readView().prefix; };
  onPause(filter, () => location.replace(linkTo({prefix: filter.value, limit: "", counter: ""})));
  onPause(byId("dates"), () => {
    const period = `${byId("from").value}..${byId("to").value}`;
    if (byId("dates").checkValidity()) location.assign(linkTo({period}));
  });
  addEventListener("hashchange", showPrefix);
  showPrefix();
  byId("controls").hidden = false;
}

function onPause(element, handler) {
  let timer = null;
  element.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(handler, TYPING_PAUSE_MS);
  });
}

/** Offer a choice between the kinds of counter that match the filter, if there are several. */
export function showKinds(kinds, chosen) {
  const links = kinds.map(kind => {
    const size = create("small", {}, `(${formatCount(kind.counters)})`);
    const changes = {window: kind.window, limit: "", counter: ""};
    return createChoice(changes, kind === chosen, `${capitalize(kind.adjective)} `, size);
  });
  setChildren(byId("kinds"), ...links);
  byId("kinds").hidden = kinds.length < 2;
}

/** Show the chosen period, or hide the choice if there is none. */
export function showPeriod(period) {
  byId("period").hidden = !period;
  if (!period) return;
  const createLink = ([key, {label}]) => createChoice({period: key}, key === period.preset, label);
  setChildren(byId("presets"), ...[...PRESETS].map(createLink));
  byId("dates").classList.toggle("chosen", period.preset === null);
  if (byId("dates").matches(":focus-within")) return;
  byId("from").value = formatIsoDate(period.start);
  byId("to").value = formatIsoDate(period.end - 1);
}

function createChoice(changes, isChosen, ...label) {
  return create("a", {href: linkTo(changes), ariaCurrent: String(isChosen)}, ...label);
}
