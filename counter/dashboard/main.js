// Sign-in, theme, keyboard shortcuts and start-up.

function askForToken() {
  const rejected = "That token is invalid or has been revoked.";
  setText(byId("sign-in-why"), token ? rejected : "This node requires a token.");
  byId("sign-in").hidden = false;
  document.querySelector("main").hidden = true;
}

function useToken(text) {
  token = text;
  sessionStorage.setItem(TOKEN_KEY, text);
  location.reload();
}

function setTheme(scheme) {
  document.documentElement.style.colorScheme = scheme;
  byId("theme").value = scheme;
  localStorage.setItem("theme", scheme);
}

function moveInList(step) {
  const picks = [...document.querySelectorAll(".pick")];
  const index = picks.indexOf(document.activeElement) + step;
  picks[Math.max(0, Math.min(picks.length - 1, index))]?.focus();
}

const KEYS = {
  "/": () => byId("filter").focus(),
  "?": () => byId("help").showModal(),
  j: () => moveInList(1),
  k: () => moveInList(-1),
  Escape: () => { location.hash = ""; },
};

function handleKey(event) {
  const isTyping = event.target.matches("input, select") || document.querySelector("dialog[open]");
  const isShortcut = event.ctrlKey || event.metaKey || event.altKey;
  if (isTyping || isShortcut || !KEYS[event.key]) return;
  event.preventDefault();
  KEYS[event.key]();
}

function listen(id, type, handler) {
  byId(id).addEventListener(type, handler);
}

listen("filter", "input", () => {
  sortAgain();
  if (hasTooMany) runNow(loadCounters);
});
listen("order", "change", sortAgain);
listen("new", "click", sortAgain);
listen("previous", "click", () => turnPage(-1));
listen("next", "click", () => turnPage(1));
listen("ranges", "click", event => {
  selectRange(event.target.textContent);
  runNow(loadWindows);
});
listen("plot", "pointermove", pointByMouse);
listen("plot", "pointerdown", pointByMouse);
listen("plot", "pointerleave", () => {
  hovered = null;
  showHovered();
});
listen("plot", "keydown", pointByKey);
listen("edit", "click", toggleEditing);
listen("amount", "input", showAmount);
listen("add", "click", addAmount);
listen("set", "click", askToSet);
listen("confirm", "click", confirm);
listen("cancel", "click", () => byId("question").close());
listen("sign-in", "submit", event => {
  event.preventDefault();
  useToken(byId("token").value.trim());
});
listen("sign-out", "click", () => useToken(""));
listen("theme", "change", event => setTheme(event.target.value));
addEventListener("keydown", handleKey);
addEventListener("hashchange", readHash);
document.addEventListener("visibilitychange", poll);
new ResizeObserver(showChart).observe(byId("plot"));

setTheme(localStorage.getItem("theme") ?? "light dark");
byId("sign-out").hidden = token === "";
byId("theme").hidden = false;
byId("links").hidden = token !== ""; // plain links cannot carry the token
const wide = matchMedia("(min-width: 801px)");
const foldNodes = () => { byId("nodes").open = wide.matches; };
wide.addEventListener("change", foldNodes);
foldNodes();
readHash();
