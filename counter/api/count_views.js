// Counts page views, referring sites and campaigns. Every node serves this file. The script tag may
// have these attributes:
//
//   data-server="URL"        the node to send the counts to; by default, where this file came from
//   data-query="p,page_id"   the query parameters that name a page
//   data-site="docs"         keep this site apart from others, as in views/site:docs/about@1d
//   data-visitors            also count unique visitors
//
// `counter import-log` builds the same counter names from logs.
//
// The enclosing function keeps every name out of the page's global scope.
(() => {
  const MAX_TEXT_BYTES = 240; // This leaves space for the prefix and the window in a name.
  const NEEDS_ESCAPING = /[%@\p{Cc}\u2028\u2029]/gu;
  const UNSTABLE_SEGMENT = /(^|\/)\.{0,2}(\/|$)/; // an empty segment of a path, or . or ..
  const HOST = /^[a-z-]+:\/\/(?:www\.)?([\w.-]*\w)/;
  const INDEX_FILE = /\/index\.html?$/; // /docs/index.html is the same page as /docs/.
  const ROBOT_PATTERNS = [
    /^(?!mozilla\/|opera\/|\[fb)/i, // "[FB" begins the user agent of Facebook's in-app browser.
    /compatible;|https?:|\b(?!cubot)\w*bot\b|crawl|spider|headless/i,
    /lighthouse|google-|preview|monitor|uptime|pingdom|statuscake|synthetic|zgrab/i,
    /mediapartners|favicon|gtmetrix|ptst\/|site24x7|phantomjs|nikto/i,
  ];
  const REDIRECT_MS = 500; // A route that is replaced within this time was only a redirect.
  const HAS_RUN = Symbol.for("count_views.js");

  // A script that is loaded as a module has no `currentScript`.
  const script = document.currentScript ?? document.querySelector('script[src*="count_views.js"]');
  const server = findServer();
  const pageParameters = script?.dataset.query?.match(/[^,\s]+/g) ?? [];
  const site = findSitePrefix();
  let lastCountedPage = null;
  let pendingRoute = null; // {page, timer} for a route that may still turn out to be a redirect

  function start() {
    countView();
    if (isArrival()) {
      countReferrer();
      countCampaign();
    }

    followRoutes();
    addEventListener("pageshow", event => {
      // If Back or Forward has restored the page from the browser's cache, that is a new view.
      if (event.persisted) {
        lastCountedPage = null;
        countView();
      }
    });
  }

  // Counts a view of a page, unless that page was also the last to be counted.
  function countView(page = pageCounterName()) {
    if (page === lastCountedPage) return;

    lastCountedPage = page;
    increment(page);
    if (script.hasAttribute("data-visitors")) countVisitor();
  }

  // Counts a view whenever a single-page application changes the URL without loading a new page.
  function followRoutes() {
    if (window.navigation?.currentEntry) {
      // Unlike the wrappers below, this also sees a router that has saved `pushState` for itself.
      window.navigation.addEventListener("currententrychange", event => {
        if (event.navigationType) onRouteChange(event.navigationType);
      });
    } else {
      wrapHistoryMethod("pushState", "push");
      wrapHistoryMethod("replaceState", "replace");
      addEventListener("popstate", () => onRouteChange("traverse"));
    }
    addEventListener("pagehide", countPendingRoute);
  }

  function wrapHistoryMethod(method, navigationType) {
    const original = history[method].bind(history);
    history[method] = (...args) => {
      original(...args);
      onRouteChange(navigationType);
    };
  }

  // After a redirect from /old to /new, Turbo pushes /old and then replaces it with /new.
  function onRouteChange(navigationType) {
    clearTimeout(pendingRoute?.timer);
    if (navigationType !== "replace") countPendingRoute();
    pendingRoute = {page: pageCounterName(), timer: setTimeout(countPendingRoute, REDIRECT_MS)};
  }

  function countPendingRoute() {
    if (pendingRoute) countView(pendingRoute.page);
    pendingRoute = null;
  }

  // Reload, Back and Forward repeat a page's referrer and campaign, but nobody followed a link.
  function isArrival() {
    const [navigation] = performance.getEntriesByType("navigation");
    return !["reload", "back_forward"].includes(navigation?.type);
  }

  // Counts the site that linked to this page, if it is a different site.
  function countReferrer() {
    const referrer = hostOf(document.referrer);
    if (referrer && referrer !== hostOf(location.href)) {
      increment(dailyName("referrers", referrer));
    }
  }

  function countCampaign() {
    const campaign = queryParameter("utm_campaign");
    if (campaign) increment(dailyName("campaigns", campaign));
  }

  // Counts this browser as a visitor, identified by a random id in local storage.
  function countVisitor() {
    try {
      localStorage.counterVisitor ??= crypto.getRandomValues(new Uint32Array(4)).join("-");
      const body = new URLSearchParams({member: localStorage.counterVisitor});
      increment(encodeName(`visitors/${site}all@1d:unique`), body);
    } catch {
      // The browser forbids local storage, so this visitor is not counted.
    }
  }

  // Sends an increment for a URL-encoded counter name. Robots and the site's owner send nothing.
  function increment(name, body) {
    if (isRobot() || isOwner()) return;

    // Under a strict Referrer-Policy, such as Django's, a beacon from Firefox or Safari says
    // "Origin: null", which the node has to refuse. This request always names its origin.
    const options = {method: "POST", body, keepalive: true, referrerPolicy: "origin"};
    fetch(`${server}/increment/${name}`, options).catch(() => {}); // A lost view is no error of the page.
  }

  // Returns the URL that the counts go to, or null if the script is inline and its tag names none.
  function findServer() {
    if (script?.dataset.server) return trimSlashes(script.dataset.server);
    if (script?.src?.startsWith("http")) return trimSlashes(new URL(".", script.src).href);
    return null;
  }

  // Returns "site:docs/" for data-site="docs", or an empty string if the tag names no site.
  function findSitePrefix() {
    const name = script?.dataset.site;
    if (!name) return "";
    return `site:${name.replace(NEEDS_ESCAPING, encodeURIComponent).replaceAll("/", "%2F")}/`;
  }

  function isRobot() {
    return navigator.webdriver || ROBOT_PATTERNS.some(pattern => pattern.test(navigator.userAgent));
  }

  // The owner marks a browser in its console, with: localStorage.counterIgnore = "true"
  function isOwner() {
    try {
      return localStorage.counterIgnore === "true";
    } catch {
      return false; // The browser forbids local storage.
    }
  }

  // Returns "example.com" for "https://www.example.com:8443/a", or null if there is no host.
  function hostOf(url) {
    const match = url.toLowerCase().match(HOST);
    return match ? match[1] : null;
  }

  // Returns the URL-encoded name of the current page's counter.
  function pageCounterName() {
    const path = location.pathname.replace(INDEX_FILE, "/");
    let page = trimSlashes(decodePath(path.slice(1)));

    const route = trimSlashes(decodePath(hashRoute().path));
    if (route) page += `#${route}`;

    const pairs = pageParameters.filter(queryParameter).map(key => `${key}=${queryParameter(key)}`);
    if (pairs.length > 0) page += `?${pairs.sort().join("&")}`;

    return dailyName("views", page);
  }

  // Some applications keep the current page in the URL's fragment, as in #/docs?tab=2 or #!/docs.
  // Returns the path and the query of such a route. Both are empty for an anchor, such as #top.
  function hashRoute() {
    const [, fragment = ""] = location.hash.split("#"); // A second # starts the route's own anchor.
    const route = fragment.replace(/^!/, "");
    if (!route.startsWith("/")) return {path: "", query: ""};

    const [path] = route.split("?");
    return {path, query: route.slice(path.length + 1)};
  }

  // Returns a parameter's first value in the query of the URL or of its route, or null.
  function queryParameter(key) {
    return new URLSearchParams(`${location.search}&${hashRoute().query}`).get(key);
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
    const shortened = truncate(escaped, MAX_TEXT_BYTES - new TextEncoder().encode(site).length);
    return encodeName(`${prefix}/${site}${trimSlashes(shortened)}@1d`);
  }

  // Slashes stay plain, because Apache by default answers an encoded slash with 404. They are
  // encoded only if a proxy or the browser would otherwise turn a//b into a/b, or a/../b into b.
  function encodeName(name) {
    const encoded = encodeURIComponent(name);
    return UNSTABLE_SEGMENT.test(name) ? encoded : encoded.replaceAll("%2F", "/");
  }

  // Returns a text without its trailing slashes.
  function trimSlashes(text) {
    return text.replace(/\/+$/, "");
  }

  // Returns as many whole characters of a text as fit in `maxBytes` bytes of UTF-8.
  function truncate(text, maxBytes) {
    const result = new TextEncoder().encodeInto(text, new Uint8Array(maxBytes));
    return text.slice(0, result.read);
  }

  if (server === null) {
    console.error("count_views.js counts nothing: load it from a node, or set data-server");
    return;
  }

  // A page that displays its own count can read the counter's name from the script tag.
  script.dataset.counter = pageCounterName();

  // Routers such as Turbo run a page's scripts again, but the first run still follows the routes.
  if (window[HAS_RUN]) return;
  window[HAS_RUN] = true;

  // A prerendered page counts only once the visitor actually opens it.
  if (document.prerendering) {
    document.addEventListener("prerenderingchange", start);
  } else {
    start();
  }
})();
