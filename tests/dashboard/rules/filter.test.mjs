// The tiles that a filter leads to, on the node whose URL is in COUNTER_URL. Most counts are powers
// of two, so that a total tells which counters it covers.

import assert from "node:assert/strict";
import {afterEach, describe, test} from "node:test";

import {encodeName, request} from "dashboard/api.js";
import {adviseAfterMiss, applyFilter} from "dashboard/filter.js";
import {loadPeriod} from "dashboard/periods.js";
import {loadReport} from "dashboard/report.js";

const {COUNTER_URL} = process.env;
globalThis.sessionStorage = {getItem: () => null}; // There is no token.

let queries = []; // The parameters of the requests that a test has caused.

function get(path, query = {}) {
  queries.push(query);
  return request(`${COUNTER_URL}/${path}`, query);
}

async function count(counts) {
  const options = {method: "POST", headers: {"Content-Type": "application/json"}};
  const body = JSON.stringify(counts);
  const response = await fetch(`${COUNTER_URL}/increments`, {...options, body});
  assert.ok(response.ok, await response.text());
}

afterEach(async () => {
  const {counts} = await get("counts");
  for (const name of Object.keys(counts)) {
    await request(`${COUNTER_URL}/count/${encodeName(name)}`, {}, {method: "DELETE"});
  }
  queries = [];
});

/** Return [title, total] for each tile. */
async function loadTiles(typed, site = "") {
  const period = await loadPeriod(get, {period: ""});
  const tiles = [];
  for (const {group} of await applyFilter(get, typed, site)) {
    const report = await loadReport(get, group, period, {limit: 8});
    tiles.push([group.addSearchTo(group.title), Number(report.total.value)]);
  }
  return tiles;
}

async function assertTiles(typed, totalsByTitle, site) {
  assert.deepEqual((await loadTiles(typed, site)).sort(), Object.entries(totalsByTitle).sort());
}

async function assertOneTile(typed, total) {
  const totals = (await loadTiles(typed)).map(([_title, value]) => value);
  assert.deepEqual(totals, [total]);
}

function assertNoSearch() {
  assert.deepEqual(
    queries.filter(query => query.search),
    [],
  );
}

/** Define a test for each row of a table. A row starts with the text in the filter. */
function testTable(name, rows, check) {
  describe(name, () => {
    for (const row of rows) test(row[0].slice(0, 80), () => check(...row));
  });
}

// Patterns, prefixes and searches.

const WEBSITE = {
  "views/pricing@1d": 1,
  "views/docs/Pricing@1d": 2,
  "views/docs/install@1d": 4,
  "views/about@1d": 8,
  "old-views/docs/install@1d": 16,
  "pricing-clicks": 32,
  "visits@1d": 64,
  "a*b": 128,
};

testTable(
  "a search finds any part of a name",
  [
    ["pricing", {"views with “pricing”": 3, "pricing-clicks": 32}],
    ["Pricing", {"views with “Pricing”": 3, "pricing-clicks": 32}],
    ["/pricing", {"views with “/pricing”": 3}],
    ["/pricing/", {"views with “/pricing”": 3}],
    ["/", {"views with “/”": 15, "old-views with “/”": 16}],
    ["docs/", {"views with “docs/”": 6, "old-views with “docs/”": 16}],
    ["visits@1", {visits: 64}],
    ["a*b", {"a*b": 128}],
  ],
  async (typed, totals) => {
    await count(WEBSITE);
    await assertTiles(typed, totals);
  },
);

testTable(
  "a prefix or a pattern selects from the start, without a search",
  [
    ["views/docs/", {"views/docs": 6}],
    ["views/p", {"views/p*": 1}],
    ["views/pricing@1", {"views/pricing": 1}],
    ["views/pricing@24h", {"views/pricing": 1}],
    ["views*", {views: 15}],
    ["views/*/inst", {"views/*/inst*": 4}],
    ["*/docs/*@1d", {"views/docs": 6, "old-views/docs": 16}],
  ],
  async (typed, totals) => {
    await count(WEBSITE);
    await assertTiles(typed, totals);
    assertNoSearch();
  },
);

testTable(
  "a search drops the final slash of a path or of a miss",
  [
    ["en/", {"views with “en/”": 1}],
    ["enterprise/", {"views with “enterprise”": 2}],
    ["/en/", {"views with “/en”": 3}],
    ["/enterprise/", {"views with “/enterprise”": 2}],
  ],
  async (typed, totals) => {
    await count({"views/en/about@1d": 1, "views/enterprise@1d": 2});
    await assertTiles(typed, totals);
  },
);

testTable(
  "a text that no name could start with is a plain miss",
  [
    ["é".repeat(200)],
    ["a/".repeat(100)],
    ["a/../b"],
    ["a/b@c"],
    ["x".repeat(301)],
    ["é/*".repeat(3000)],
    [`/x${"/".repeat(1_000_000)}b`],
  ],
  async typed => {
    await count(WEBSITE);
    await assertTiles(typed, {});
  },
);

testTable(
  "the advice after a pattern without a match leads to the name",
  [
    ["blog*shoes", "shoes"],
    ["*blog*shoes*", "shoes"],
    ["blog * red", "red"],
    ["views/blog*shoes@1d", "shoes@1d"],
    ["red*@1d", "red"],
  ],
  async (typed, advised) => {
    await count({"views/blog/red-shoes@1d": 7});
    await assertTiles(typed, {});
    assert.equal(
      adviseAfterMiss(typed),
      `To search within names, type only one part, such as “${advised}”.`,
    );
    await assertOneTile(advised, 7);
  },
);

testTable(
  "there is no advice without a part to search for, or without a pattern",
  [["*"], ["*/*/*"], ["shoes"], ["example.com/shoes?_gl=1*a2"]],
  typed => assert.equal(adviseAfterMiss(typed), ""),
);

// Escapes.

testTable(
  "a prefix or a pattern may be typed as the page shows it",
  [
    ["views/café/", "views/caf%C3%A9/menu@1d"],
    ["views/my post", "views/my%20post@1d"],
    ["tokens/ann@example.org/", "tokens/ann%40example.org/large@1mo"],
    ["tokens/ann@example.org/*", "tokens/ann%40example.org/large@1mo"],
    ["views/café*", "views/caf%C3%A9/menu@1d"],
    ["views/my post*@1d", "views/my%20post@1d"],
    ["tokens/ann@example.org/*@1mo", "tokens/ann%40example.org/large@1mo"],
    ["tokens/*/ann@example.org", "tokens/acme/ann%40example.org@1mo"],
    ["tokens/ann@example.org/*/large", "tokens/ann%40example.org/a/large@1mo"],
    ["views/*/react@18", "views/docs/react%4018@1d"],
    ["views/docs/react@18*", "views/docs/react%4018@1d"],
    ["views/docs/react@18@1d", "views/docs/react%4018@1d"],
  ],
  async (typed, name) => {
    await count({[name]: 7, [`old-${name}`]: 1});
    await assertOneTile(typed, 7);
    assertNoSearch();
  },
);

testTable(
  "an escaped name is found as it is shown",
  [
    ["café", "caf%C3%A9"],
    ["café/m", "views/caf%C3%A9/menu@1d"],
    ["site:docs/café n", "views/site:docs/caf%C3%A9%20noir@1d"],
    ["rock & roll!", "search/rock%20%26%20roll%21"],
    ["a,b (c)", "search/a%2Cb%20(c)"],
    ["50% für", "campaigns/50%25 für alle@1d"],
    ["50%", "campaigns/50%25@1d"],
    ["acme/openai/gpt", "tokens/acme/openai%2Fgpt-4o@1mo"],
    ["tokens/ann@eu/west/large", "tokens/ann%40eu%2Fwest/large@1mo"],
    ["caf%C3%A9", "views/caf%C3%A9@1d"],
    ["views/C++", "views/C%2B%2B@1d"],
    ["docs/react@18", "views/docs/react%4018@1d"],
    ["CAFÉ", "views/cafe\u0301@1d"],
  ],
  async (typed, name) => {
    await count({[name]: 7, "views/cafeteria@1d": 1});
    await assertOneTile(typed, 7);
  },
);

testTable(
  "a meter's customer is found by email address",
  [
    ["ann@example.org", "tokens/ann%40example.org/large@1mo"],
    ["tokens/ann@", "tokens/ann%40example.org/large@1mo"],
    ["tokens/ann@example.org/large@1mo", "tokens/ann%40example.org/large@1mo"],
    ["tokens/ann%40example.org/*@1mo", "tokens/ann%40example.org/large@1mo"],
    ["ann@3m.example", "tokens/ann%403m.example/large@1mo"],
  ],
  async (typed, name) => {
    await count({[name]: 7, "tokens/acme/openai%2Fgpt-4o@1mo": 5000});
    await assertOneTile(typed, 7);
  },
);

testTable(
  "a filter that ends in an escaped percent sign gets one tile",
  [["views/100%25"], ["*/100%25"]],
  async typed => {
    await count({"views/100%25@1d": 7, "views/100%40x@1d": 9});
    await assertOneTile(typed, 7);
  },
);

test("a pattern with an email address finds no similar name", async () => {
  await count({"t/ann%40x/a/caf%C3%A9": 1, "t/anna/a/caf%C3%A9": 2});
  await assertTiles("t/ann@x/*/café", {"t/ann@x/*/café*": 1});
});

// Addresses.

const PAGES = {
  "views/@1d": 500,
  "views/pricing@1d": 120,
  "views/pricing/enterprise@1d": 1,
  "views/café@1d": 2,
  "views/?p=12@1d": 4,
  "views/app#/inbox@1d": 8,
  "views/shop?item=7&size=m@1d": 16,
  "views/shop?item=7&size=s@1d": 32,
  "views/%40ann@1d": 64,
};
const TRACKING = `_gl=1*a2*_ga*b3&fbclid=${"x".repeat(4000)}`;

testTable(
  "a pasted address finds its page",
  [
    ["/pricing/", "/pricing", 121],
    ["/pricing/index.html", "/pricing", 121],
    ["https://example.com/pricing/?ref=ad#faq", "/pricing", 121],
    ["http://localhost:3000/caf%C3%A9/", "/café", 2],
    ["https://example.com/?p=12#comments", "/?p=12", 4],
    ["/?p=12&utm_source=x", "/?p=12", 4],
    ["/?fbclid=x&p=12", "/?p=12", 4],
    ["/shop/?size=m&utm_source=x&item=7", "/shop?item=7&size=m", 16],
    ["https://example.com/app/#/inbox/?tab=2", "/app#/inbox", 8],
    ["https://example.com/", "/@1d", 500],
    ["https://example.com", "/@1d", 500],
    ["https://example.com/index.html?utm_source=x#/", "/@1d", 500],

    ["example.com/pricing", "/pricing", 121],
    ["WWW.EXAMPLE.COM:8443/PRICING/", "/PRICING", 121],
    ["example.com/", "/@1d", 500],
    [`example.com/pricing?${TRACKING}#faq`, "/pricing", 121],
    [`https://example.com/?${TRACKING}&p=12`, "/?p=12", 4],
  ],
  async (pasted, search, total) => {
    await count(PAGES);
    await assertTiles(pasted, {[`views with “${search}”`]: total});
  },
);

test("a file name with an anchor finds its own page, and never the home page", async () => {
  await count({"views/@1d": 500, "views/pricing.html@1d": 7});
  await assertTiles("pricing.html#faq", {"views with “/pricing.html”": 7});
  await assertTiles("about.html#team", {});
});

testTable(
  "the end of its name finds the home page, whichever names contain the host",
  [
    ["/@1d", "", {"views with “/@1d”": 3}],
    ["/@1d", "docs", {"views/site:docs with “/@1d”": 2}],
  ],
  async (typed, site, totals) => {
    await count({
      "views/@1d": 1,
      "views/site:docs/@1d": 2,
      "views/site:docs/pricing@1d": 4,
      "referrers/docs.example.com@1d": 8,
      "links/https://example.com/pricing@1d": 16,
    });
    await assertTiles(typed, totals, site);
  },
);

const LONG = "я".repeat(100);

testTable(
  "a long address finds its page, also if count_views.js has cut the name",
  [
    [`https://example.com/${encodeURI("я".repeat(40))}`, `views/${"я".repeat(40)}@1d`],
    [`example.com/${encodeURI(LONG).toLowerCase()}/?ref=ad`, `views/${LONG}@1d`],
    [`/${encodeURI(LONG)}`, `views/${LONG}@1d`],
    [`views/${encodeURI(LONG)}`, `views/${LONG}@1d`],
    [encodeURI(LONG), `views/${LONG}@1d`],
    [`example.com/${encodeURI(LONG.repeat(4))}`, `views/${"я".repeat(120)}@1d`],
    [`example.com/${LONG}${LONG}`, `views/site:docs/${"я".repeat(115)}@1d`],
    [`example.com/?s=${"x".repeat(290)}`, `views/?s=${"x".repeat(237)}@1d`],
    [`example.com/${"a@".repeat(100)}`, `views/${"a%40".repeat(60)}@1d`],
  ],
  async (pasted, name) => {
    await count({[name]: 7, "views/яма@1d": 1});
    await assertOneTile(pasted, 7);
  },
);

test("within a site, a name is cut earlier", async () => {
  await count({[`views/site:docs/${"я".repeat(115)}@1d`]: 7});
  const [[_title, total]] = await loadTiles(`example.com/${"я".repeat(118)}`, "docs");
  assert.equal(total, 7);
});

test("a query does not make a long address find its neighbors", async () => {
  await count({[`views/${LONG}/one@1d`]: 1, [`views/${LONG}/two@1d`]: 2});
  await assertOneTile(`example.com/${LONG}/one?fbclid=${"x".repeat(61)}`, 1);
});

test("a long address without views does not find its neighbors", async () => {
  await count({[`views/${LONG}/one@1d`]: 1});
  await assertTiles(`example.com/${LONG}/two`, {});
});

test("an address finds a name that has its escapes in lower case", async () => {
  await count({"views/th%25c3%25a9@1d": 7});
  await assertOneTile("https://example.com/th%c3%a9", 7);
});

test("a cut name is told from another with the same start", async () => {
  await count({[`views/${LONG}${"a".repeat(40)}@1d`]: 1, [`views/${LONG}b@1d`]: 2});
  await assertOneTile(`example.com/${LONG}${"a".repeat(99)}`, 1);
});

testTable(
  "a name that contains an address comes before that address's page",
  [
    [
      "https://example.org/a/",
      "links/https://example.org/a/",
      "links with “https://example.org/a/”",
    ],
    ["https://example.org/a/", "links/https://example.org/a", "links with “https://example.org/a”"],
    ["example.org/a", "referrers/example.org/a@1d", "referrers with “example.org/a”"],
    ["example.org/", "referrers/example.org@1d", "referrers with “example.org”"],
    ["example.org/a", "views/site:example.org/a@1d", "views with “example.org/a”"],
    ["example.org/a", "example.org/a@1d", "example.org/a*"],
    ["v1.2/a", "views/v1.2/a@1d", "views with “v1.2/a”"],
  ],
  async (typed, name, title) => {
    await count({[name]: 1, "views/a@1d": 2, "views/@1d": 4});
    await assertTiles(typed, {[title]: 1});
  },
);

// Sites.

const SITES = {
  "views/site:docs/pricing@1d": 1,
  "views/site:docs/blog/caf%C3%A9@1d": 2,
  "views/site:docs-v2/pricing@1d": 4,
  "views/site:docs-v2/blog/café@1d": 8,
  "views/site:a%40b/pricing@1d": 16,
  "views/pricing@1d": 32,
  "referrers/site:docs/bing.com@1d": 64,
};

testTable(
  "a filter searches within the site",
  [
    ["pricing", "docs", {"views/site:docs with “pricing”": 1}],
    ["/pricing/", "docs", {"views/site:docs with “/pricing”": 1}],
    ["https://example.com/pricing/", "docs", {"views/site:docs with “/pricing”": 1}],
    ["blog/café", "docs", {"views/site:docs with “blog/café”": 2}],
    ["views/blog/", "docs", {}],
    ["pri", "a%40b", {"views/site:a@b with “pri”": 16}],
    ["*/site:docs/*", "", {"views/site:docs": 3, "referrers/site:docs": 64}],
    ["*/site:a%40b/*", "", {"views/site:a@b": 16}],
    ["example.com/pricing", "docs", {"views/site:docs with “/pricing”": 1}],
  ],
  async (typed, site, totals) => {
    await count(SITES);
    await assertTiles(typed, totals, site);
  },
);
