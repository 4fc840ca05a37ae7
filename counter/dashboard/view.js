// The view is what the user has chosen to see. The URL's fragment holds all of it:
//
//   #prefix=views/&period=last-month&tz=Asia/Tokyo&window=1d&limit=100&counter=views/home@1d
//
// Most controls are therefore plain links, and the Back button works.

import {byId, create, setChildren} from "dashboard/dom.js";
import {capitalize, formatCount} from "dashboard/format.js";
import {PRESETS, formatIsoDate} from "dashboard/periods.js";
import {LOCAL, UTC, findZone} from "dashboard/zones.js";

const TYPING_PAUSE_MS = 250;
const INITIAL_LIST = {limit: "", counter: ""}; // `counter` is the one that is open
const INITIAL_VIEW = {prefix: "", period: "", tz: UTC.name, window: "", ...INITIAL_LIST};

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
  const showView = () => {
    const {prefix, tz} = readView();
    filter.value = prefix;
    byId("cluster").href = linkTo({...INITIAL_VIEW, tz});
    showZones(findZone(tz));
  };
  onPause(filter, () => location.replace(linkTo({prefix: filter.value})));
  onPause(byId("dates"), () => {
    const period = `${byId("from").value}..${byId("to").value}`;
    if (byId("dates").checkValidity()) location.assign(linkTo({period}));
  });
  addEventListener("hashchange", showView);
  showView();
  byId("controls").hidden = false;
}

function onPause(element, handler) {
  let timer = null;
  element.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(handler, TYPING_PAUSE_MS);
  });
}

/** Offer UTC and the browser's zone. A link from someone else may have chosen a third. */
function showZones(chosen) {
  const zones = new Map([UTC, LOCAL, chosen].map(({name, label}) => [name, label]));
  const toLink = ([tz, label]) => createLink({tz}, {ariaCurrent: tz === chosen.name}, label);
  setChildren(byId("zones"), ...[...zones].map(toLink));
}

/** Offer a choice between segments that differ only in their kind, if there are several. */
export function showKinds(segments, chosen) {
  const links = segments.map(segment => {
    const size = create("small", {}, `(${formatCount(segment.counters)})`);
    const label = [capitalize(segment.adjective), " ", size];
    return createLink({window: segment.window}, {ariaCurrent: segment === chosen}, ...label);
  });
  setChildren(byId("kinds"), ...links);
}

/**
 * Show the chosen period, or hide the choice if there is none. The overview also offers "Recent",
 * where each tile has the period that suits its counters.
 */
export function showPeriod(period, isOverview) {
  byId("period").hidden = !period;
  if (!period) return;
  const presets = isOverview ? [["", {label: "Recent"}], ...PRESETS] : [...PRESETS];
  const isRecent = isOverview && period.preset !== null && period.preset !== readView().period;
  const chosen = isRecent ? "" : period.preset;
  const toLink = ([key, {label}]) =>
    createLink({period: key}, {ariaCurrent: key === chosen}, label);
  setChildren(byId("presets"), ...presets.map(toLink));
  byId("dates").hidden = isRecent;
  byId("dates").classList.toggle("chosen", chosen === null);
  if (byId("dates").matches(":focus-within")) return;
  byId("from").value = formatIsoDate(period.start);
  byId("to").value = formatIsoDate(period.end - 1);
}
