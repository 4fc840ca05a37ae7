// Counts page views and referring sites. If the script tag has the attribute data-visitors, it
// also counts unique visitors. examples/access_log.py builds the same counter names from logs.
//
// The enclosing function keeps every name out of the page's global scope.
(function () {
  const MAX_TEXT_BYTES = 240; // This leaves space for the prefix and the window in a name.
  const NEEDS_ESCAPING = /[%@\p{Cc}\u2028\u2029]/gu;
  const HOST = /^[a-z-]+:\/\/(?:www\.)?([\w.-]*\w)/;
  const ROBOT_PATTERNS = [
    /^(?!mozilla\/|opera\/)|compatible;|https?:|\b(?!cubot)\w*bot\b|crawl|spider|headless/i,
    /lighthouse|google-|preview|monitor|uptime|pingdom|statuscake|synthetic|zgrab/i,
  ];

  const script = document.currentScript;
  const server = script?.dataset.server ?? "https://counter.example";
  let lastCountedPage = null;

  function start() {
    countView();
    countReferrer();

    // Single-page applications change the URL without loading a new page.
    countViewAfter("pushState");
    countViewAfter("replaceState");
    addEventListener("popstate", countView);

    addEventListener("pageshow", event => {
      // If Back or Forward has restored the page from the browser's cache, that is a new view.
      if (event.persisted) {
        lastCountedPage = null;
        countView();
      }
    });
  }

  // Counts a view of the current page, unless that page was also the last to be counted.
  function countView() {
    const page = pageCounterName();
    if (page === lastCountedPage) return;

    lastCountedPage = page;
    increment(page);
    if (script?.hasAttribute("data-visitors")) countVisitor();
  }

  // Wraps a method of `history`, so that each call to the method also counts a view.
  function countViewAfter(method) {
    const original = history[method].bind(history);
    history[method] = (...args) => {
      original(...args);
      countView();
    };
  }

  // Counts the site that linked to this page, if it is a different site.
  function countReferrer() {
    const referrer = hostOf(document.referrer);
    if (referrer && referrer !== hostOf(location.href)) {
      increment(dailyName("referrers", referrer));
    }
  }

  // Counts this browser as a visitor, identified by a random id in local storage.
  function countVisitor() {
    try {
      localStorage.counterVisitor ??= crypto.getRandomValues(new Uint32Array(4)).join("-");
      const body = new URLSearchParams({ member: localStorage.counterVisitor });
      increment("visitors/all@1d:unique", body);
    } catch {
      // The browser forbids local storage, so this visitor is not counted.
    }
  }

  // Sends an increment for a URL-encoded counter name. Robots send nothing.
  function increment(name, body) {
    if (isRobot()) return;
    navigator.sendBeacon(`${server}/increment/${name}`, body);
  }

  function isRobot() {
    return navigator.webdriver || ROBOT_PATTERNS.some(pattern => pattern.test(navigator.userAgent));
  }

  // Returns "example.com" for "https://www.example.com:8443/a", or null if there is no host.
  function hostOf(url) {
    const match = url.toLowerCase().match(HOST);
    return match ? match[1] : null;
  }

  // Returns the URL-encoded name of the current page's counter.
  function pageCounterName() {
    const path = decodePath(location.pathname.slice(1));
    return dailyName("views", path);
  }

  // Decodes a path as if it were a query parameter, because decodeURIComponent() would throw on
  // paths such as /100% and /caf%E9. In a query, "+" and "&" are special and must be escaped first.
  function decodePath(path) {
    const value = path.replace(/[+&]/g, encodeURIComponent);
    return new URLSearchParams(`path=${value}`).get("path");
  }

  // Returns the URL-encoded name of a daily counter, such as "views/about@1d".
  function dailyName(prefix, text) {
    const escaped = text.replace(NEEDS_ESCAPING, encodeURIComponent);
    const shortened = truncate(escaped, MAX_TEXT_BYTES);
    const withoutTrailingSlashes = shortened.replace(/\/+$/, "");
    return encodeURIComponent(`${prefix}/${withoutTrailingSlashes}@1d`);
  }

  // Returns as many whole characters of a text as fit in `maxBytes` bytes of UTF-8.
  function truncate(text, maxBytes) {
    const result = new TextEncoder().encodeInto(text, new Uint8Array(maxBytes));
    return text.slice(0, result.read);
  }

  // A page that displays its own count can read the counter's name from the script tag.
  if (script) script.dataset.counter = pageCounterName();

  // A prerendered page counts only once the visitor actually opens it.
  if (document.prerendering) {
    document.addEventListener("prerenderingchange", start);
  } else {
    start();
  }
})();
