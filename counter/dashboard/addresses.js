// Turns the address of a web page into the names under which count_views.js may have counted it.
// Each name is given from its first slash on, and as the dashboard shows it:
//
//   https://example.com/pricing/#faq   /pricing
//   www.example.com/caf%C3%A9          /café
//   /?p=12&utm_source=x                /?p=12, and then the home page

import {formatName} from "dashboard/format.js";

const URL_OR_PATH = /^(https?:\/)?\/[^/]/i;
const HOSTS = [
  /^([\p{L}\p{M}\p{N}_-]+\.)+([\p{L}\p{M}]{2,}|xn--[\w-]+)\.?$/iu, // example.com, but not v1.2
  /^(\d{1,3}\.){3}\d{1,3}$/,
  /^\[[\da-f:.]+\]$/i,
  /^localhost$/i,
];
const FILE_NAME = /\.([sx]?html?|php|aspx?|jsp|pdf)$/i; // None of these is a top-level domain.
const PATH_ENDING = /\/+(index\.html?)?$/; // This is no part of a page's name.
// Every page's name has a slash, but only that of the home page, views/@1d, ends in one.
const HOME_PAGE = "/@1d";
const MAX_PARAMETERS = 64; // Each costs the node a search.
const MAX_PAGE_BYTES = 240; // count_views.js cuts a page's name here, including a site's part.
const USUAL_MAX_SITE_BYTES = 60;

/** Return the URL that a text stands for, or null if the text is no address. */
export function parseAddress(text) {
  if (URL_OR_PATH.test(text)) return URL.parse(text, "https://example.com");

  // Browsers show an address without its scheme.
  const address = text.replace(/^\/\//, "");
  const [hostAndPort] = address.split(/[/?#]/);
  const host = hostAndPort.replace(/:\d+$/, "");
  if (!HOSTS.some(pattern => pattern.test(host))) return null;

  // With nothing after it, www.bing.com or logo.png may well be a referrer or a part of a name.
  if (hostAndPort === address) return null;

  // In pricing.html#faq, what looks like a host is the path.
  return URL.parse(FILE_NAME.test(host) ? `https://example.com/${address}` : `https://${address}`);
}

/**
 * Return the names that the page at a URL may have, with the most specific first. Only the site
 * knows which parameters name a page, so the list has them all, then each, and then none.
 * `site` is the chosen site, if any.
 */
export function listPageNames(url, site) {
  const route = parseHashRoute(url.hash);
  const path = url.pathname.replace(PATH_ENDING, "") || "/";
  const escapedPage = route.path ? `${path}#${route.path}` : path;
  const page = decodeEscapes(escapedPage);

  const parameters = [...new URLSearchParams(`${url.search}&${route.query}`)]
    .filter(([key]) => !key.startsWith("utm_")) // These describe a campaign.
    .slice(0, MAX_PARAMETERS)
    .map(([key, value]) => `${key}=${value}`);
  const queries = parameters.length > 0 ? [parameters.toSorted().join("&"), ...parameters] : [];

  // An application that counts the raw path keeps any escapes in lower case.
  const pages = page === "/" ? [HOME_PAGE] : [page, formatName(escapedPage)];
  const withCuts = name => [name, ...listCuts(name, site)];
  // A cut that ends before the query would match other pages, and hide the page's own name.
  const withQueries = queries
    .flatMap(query => withCuts(`${page}?${query}`))
    .filter(name => name.length > page.length);
  return [...new Set([...withQueries, ...pages.flatMap(withCuts)])];
}

/** Return what may be left of a name if it is so long that count_views.js has cut it. */
function listCuts(name, site) {
  const siteBytes = site ? new TextEncoder().encode(`site:${site}/`).length : 0;
  const cut = truncate(name, Math.max(MAX_PAGE_BYTES - siteBytes, 1));
  if (cut === name) return [];
  // If no site is chosen, the page may still belong to one, whose part has an unknown length.
  return site ? [cut] : [cut, truncate(name, MAX_PAGE_BYTES - USUAL_MAX_SITE_BYTES)];
}

/** Like formatName(), but also for escapes in lower case, which some sites have in their URLs. */
export function decodeEscapes(text) {
  return formatName(text.replace(/%[\da-f]{2}/gi, match => match.toUpperCase()));
}

/**
 * Some applications keep the current page in the URL's fragment, as in #/docs/?tab=2 or #!/docs.
 * Return the path and the query of such a route. Both are empty for an anchor, such as #top.
 */
function parseHashRoute(hash) {
  const [, fragment = ""] = hash.split("#"); // A second # starts the route's own anchor.
  const route = fragment.replace(/^!/, "");
  const [path] = route.split("?");
  if (path && !path.startsWith("/")) return {path: "", query: ""};
  return {path: path.replace(/\/+$/, ""), query: route.slice(path.length + 1)};
}

/** Return as many characters of a page as fit in `maxBytes` of a name, where % and @ are escaped. */
function truncate(page, maxBytes) {
  const escaped = page.replace(/[%@]/g, encodeURIComponent);
  const {read} = new TextEncoder().encodeInto(escaped, new Uint8Array(maxBytes));
  const withWholeEscapes = escaped.slice(0, read).replace(/%.?$/, "");
  return decodeURIComponent(withWholeEscapes);
}
