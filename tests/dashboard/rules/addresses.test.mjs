// Which texts are addresses, and the names that their pages may have.

import assert from "node:assert/strict";
import {test} from "node:test";

import {listPageNames, parseAddress} from "dashboard/addresses.js";

const NAMES_BY_ADDRESS = {
  "https://example.com/pricing/#faq": ["/pricing"],
  "/pricing/index.html": ["/pricing"],
  "example.com/pricing": ["/pricing"],
  "//example.com/pricing": ["/pricing"],
  "www.my-shop.example.co.uk:8443/pricing/": ["/pricing"],
  "HTTPS://EXAMPLE.COM/Pricing": ["/Pricing"],
  "EXAMPLE.COM./Pricing": ["/Pricing"],
  "localhost:3000/pricing": ["/pricing"],
  "192.0.2.1:8000/pricing": ["/pricing"],
  "[::1]:8000/pricing": ["/pricing"],
  "пример.рф/цены": ["/цены"],
  "उदाहरण.भारत/my post": ["/my post"],
  "xn--e1afmkfd.xn--p1ai/%d1%8f%D1%8F": ["/яя", "/%d1%8fя"],
  "example.com/100%25/%40ann/50%": ["/100%/@ann/50%"],
  "example.com/": ["/@1d"],
  "www.example.com:8443/": ["/@1d"],
  "example.com?p=12&utm_source=x": ["/?p=12", "/@1d"],
  "example.com/shop?b=2&a=1": ["/shop?a=1&b=2", "/shop?b=2", "/shop?a=1", "/shop"],
  "example.com/#/": ["/@1d"],
  "example.com/#!/docs/": ["/#/docs"],
  "example.com/app/#/docs?tab=2#intro": ["/app#/docs?tab=2", "/app#/docs"],
  "example.com/app#top?tab=2": ["/app"],
  "pricing.html#faq": ["/pricing.html"],
  "Pricing.HTM?utm_source=x": ["/Pricing.HTM"],
  "shop.php?item=7": ["/shop.php?item=7", "/shop.php"],
  "manual.v2.pdf#page=3": ["/manual.v2.pdf"],
  "index.html#faq": ["/@1d"],
  "example.com#faq": ["/@1d"],
  "html.example.ph/pricing": ["/pricing"],
};

for (const [address, names] of Object.entries(NAMES_BY_ADDRESS)) {
  test(`${address} is an address`, () => {
    assert.deepEqual(listPageNames(parseAddress(address)), names);
  });
}

const OTHER_TEXTS = [
  "/",
  "bing.com",
  "www.bing.com",
  "john.doe:1",
  "logo.png",
  "pricing.html",
  "localhost",
  "v1.2/x",
  "gpt-4.1/large",
  "user:42/likes",
  "ann@example.org/large",
  "referrers/example.com/pricing",
  "site:example.com/pricing",
  "example.com:99999/pricing",
  "see example.com/pricing",
];

for (const text of OTHER_TEXTS) {
  test(`${text} is no address`, () => assert.equal(parseAddress(text), null));
}

test("a long query causes a bounded number of searches", () => {
  const query = Array.from({length: 1000}, (_, number) => `k${number}=1`).join("&");
  const names = listPageNames(parseAddress(`example.com/pricing?${query}`));
  assert.deepEqual([names.length, names.at(-1)], [68, "/pricing"]);
});
