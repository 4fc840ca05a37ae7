// Counts a view of this page. The braces keep its variables apart from those of the page.
{
  const script = document.currentScript;
  const server = script?.dataset.server ?? "https://counter.example";
  const robots = /\b(?!cubot)\w*bot\b|compatible;|crawl|spider|headless|lighthouse/i;
  const isRobot = navigator.webdriver || robots.test(navigator.userAgent);

  // Unlike decodeURIComponent(), URLSearchParams accepts paths such as /100% and /caf%E9.
  const query = `path=${location.pathname.replace(/[+&]/g, encodeURIComponent)}`;
  const path = new URLSearchParams(query).get("path");
  const escaped = `views${path}`.replace(/[%@\p{Cc}\u2028\u2029]/gu, encodeURIComponent);
  const { read } = new TextEncoder().encodeInto(escaped, new Uint8Array(256)); // the longest name
  const name = encodeURIComponent(`${escaped.slice(0, read)}@1d`);
  if (script) script.dataset.counter = name; // for a page that also shows its count

  const count = () => isRobot || navigator.sendBeacon(`${server}/increment/${name}`);
  if (document.prerendering) document.addEventListener("prerenderingchange", count);
  else count();
  window.addEventListener("pageshow", event => event.persisted && count()); // Back and Forward
}
