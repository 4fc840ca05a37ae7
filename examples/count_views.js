// Counts page views, referring sites and, if the script tag has data-visitors, visitors.
{
  const script = document.currentScript;
  const server = script?.dataset.server ?? "https://counter.example";
  const robots = [
    /^(?!mozilla\/|opera\/)|compatible;|https?:|\b(?!cubot)\w*bot\b|crawl|spider|headless/i,
    /lighthouse|google-|preview|monitor|uptime|pingdom|statuscake|synthetic|zgrab/i,
  ];
  const isRobot = navigator.webdriver || robots.some(words => words.test(navigator.userAgent));

  const hostOf = url => url.toLowerCase().match(/^[a-z-]+:\/\/(?:www\.)?([\w.-]*\w)/)?.[1];
  const send = (name, body) => isRobot || navigator.sendBeacon(`${server}/increment/${name}`, body);

  const dailyName = (prefix, text) => {
    const escaped = text.replace(/[%@\p{Cc}\u2028\u2029]/gu, encodeURIComponent);
    const { read } = new TextEncoder().encodeInto(escaped, new Uint8Array(240)); // what fits a name
    return encodeURIComponent(`${prefix}/${escaped.slice(0, read).replace(/\/+$/, "")}@1d`);
  };

  const pageName = () => {
    // Unlike decodeURIComponent(), URLSearchParams accepts paths such as /100% and /caf%E9.
    const query = `path=${location.pathname.slice(1).replace(/[+&]/g, encodeURIComponent)}`;
    return dailyName("views", new URLSearchParams(query).get("path"));
  };
  if (script) script.dataset.counter = pageName(); // for a page that also shows its count

  const countVisitor = () => {
    try {
      localStorage.counterVisitor ??= crypto.getRandomValues(new Uint32Array(4)).join("-");
      send("visitors/all@1d:unique", new URLSearchParams({ member: localStorage.counterVisitor }));
    } catch {} // the browser forbids storage
  };

  let shown; // the counter of the page that was counted last
  const countView = () => {
    if (pageName() === shown) return;
    shown = pageName();
    send(shown);
    if (script?.hasAttribute("data-visitors")) countVisitor();
  };

  const start = () => {
    countView();
    const host = hostOf(document.referrer);
    if (host && host !== hostOf(location.href)) send(dailyName("referrers", host));

    for (const method of ["pushState", "replaceState"]) { // single-page applications call these
      const original = history[method].bind(history);
      history[method] = (...args) => { original(...args); countView(); };
    }
    addEventListener("popstate", countView);
    addEventListener("pageshow", event => {
      if (!event.persisted) return;
      shown = null; // Back or Forward has restored the page
      countView();
    });
  };
  if (document.prerendering) document.addEventListener("prerenderingchange", start);
  else start();
}
