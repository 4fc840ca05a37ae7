// Lets Back and Forward return to the same place on a page. The browser cannot do that, because it
// scrolls before the view has been loaded again. So each entry in the history has its `scrollY`.

let shownHash = null; // The URL fragment of the current entry, once its view is on the page.

export function trackScrolling() {
  window.addEventListener("scrollend", saveScroll);
  window.addEventListener("hashchange", () => {
    shownHash = null;
  });
}

/** Store the position in the current entry, unless the page still shows the view of another. */
function saveScroll() {
  if (shownHash !== location.hash) return;
  history.replaceState({...history.state, scrollY: window.scrollY}, "");
}

/** Call this when the user follows a link to the page at `hash`, which begins at the top. */
export function scrollToNewPage(hash) {
  // A link to the current page makes no new entry, so there is no position to return to.
  if (new URL(hash, location).hash !== location.hash) {
    saveScroll(); // The user may click before the page has come to rest.
    shownHash = null; // Firefox reports the next scroll before it leaves the current entry.
  }
  window.scroll(0, 0);
}

/** Call this when a view has been drawn. The first time, it scrolls to the entry's position. */
export function restoreScroll() {
  if (shownHash === location.hash) return;

  shownHash = location.hash;
  window.scroll(0, history.state?.scrollY ?? window.scrollY);
  saveScroll();
}
