// Says how old the numbers are, unless they are recent. A costly view is refreshed only after long
// pauses, and a stalled node delays a refresh long before any request times out.

import {byId, setChildren} from "dashboard/dom.js";
import {formatDuration} from "dashboard/format.js";

const RECENT_S = 5;
const TICK_MS = 1000;

let timer = null;

/** Call this whenever the numbers on the page have been refreshed. */
export function resetAge() {
  const updatedAt = Date.now(); // performance.now() may stand still while the computer sleeps.
  const showAge = () => {
    const ageS = (Date.now() - updatedAt) / 1000;
    setChildren(byId("age"), `Updated ${formatDuration(ageS)} ago`);
    byId("age").hidden = ageS < RECENT_S;
  };

  clearInterval(timer);
  timer = setInterval(showAge, TICK_MS);
  showAge();
}

/** Call this when the page no longer shows any numbers. */
export function hideAge() {
  clearInterval(timer);
  byId("age").hidden = true;
}
