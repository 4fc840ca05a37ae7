// The view is what the user has chosen to see. The URL's fragment holds all of it:
//
//   #prefix=views/&period=last-month&window=1d&limit=100&counter=views/home@1d
//
// Most controls are therefore plain links, and the Back button works.

import {DEFAULT_NAME} from "dashboard/api.js";
import {byId, create, setChildren} from "dashboard/dom.js";
import {capitalize, formatCount} from "dashboard/format.js";
import {PRESETS, formatIsoDate} from "dashboard/periods.js";

const TYPING_PAUSE_MS = 250;
const INITIAL_LIST = {limit: "", counter: DEFAULT_NAME}; // `counter` is the one that is open
const INITIAL_VIEW = {prefix: "", period: "", window: "", ...INITIAL_LIST};

/** Return the view as an object of strings. */
export function readView() {
  const fragment = location.hash.slice(1);
  const isBareName = !fragment.includes("=");
  const fields = new URLSearchParams(isBareName ? `prefix=${fragment}` : fragment);
  return {...INITIAL_VIEW, ...Object.fromEntries(fields)};
}

/** Return the URL of the current view with some fields changed. A new filter resets the list. */
export function linkTo(changes) {
  const list = "prefix" in changes || "window" in changes ? INITIAL_LIST : {};
  const view = {...readView(), ...list, ...changes};
  const fields = Object.entries(view).filter(([key, value]) => value !== INITIAL_VIEW[key]);
  return `#${new URLSearchParams(fields)}`.replaceAll("%2F", "/").replaceAll("%40", "@");
}

/** Return a link that changes some fields of the view, as it is at the time of the click. */
export function createLink(changes, properties, ...label) {
  const link = create("a", {href: linkTo(changes), ...properties}, ...label);
  link.addEventListener("click", () => { link.href = linkTo(changes); });
  return link;
}

/** Return a name as text and links. Each segment that ends in a slash filters by that prefix. */
export function createNameLinks(name, {window}) {
  let prefix = "";
  return name.split(/(?<=\/)(?!\/)/).map(segment => {
    prefix += segment;
    if (!segment.endsWith("/")) return create("span", {}, segment);
    const properties = {title: `Show only ${prefix}`, onclick: () => scroll(0, 0)};
    return createLink({prefix, window}, properties, segment);
  });
}

/** Make the filter and the dates change the view, and the filter follow it. */
export function connectControls() {
  const filter = byId("prefix");
  const showPrefix = () => { filter.value = readView().prefix; };
  onPause(filter, () => location.replace(linkTo({prefix: filter.value})));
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
    const label = [capitalize(kind.adjective), " ", size];
    return createLink({window: kind.window}, {ariaCurrent: kind === chosen}, ...label);
  });
  setChildren(byId("kinds"), ...links);
}

/** Show the chosen period, or hide the choice if there is none. */
export function showPeriod(period) {
  byId("period").hidden = !period;
  if (!period) return;
  const toLink = ([key, {label}]) =>
    createLink({period: key}, {ariaCurrent: key === period.preset}, label);
  setChildren(byId("presets"), ...[...PRESETS].map(toLink));
  byId("dates").classList.toggle("chosen", period.preset === null);
  if (byId("dates").matches(":focus-within")) return;
  byId("from").value = formatIsoDate(period.start);
  byId("to").value = formatIsoDate(period.end - 1);
}
