// Sign-in, theme, keyboard shortcuts and start-up.

function askForToken() {
  const rejected = "That token is invalid or has been revoked.";
  setText(byId("sign-in-prompt"), apiToken ? rejected : "This node requires a token.");
  byId("sign-in").hidden = false;
  document.querySelector("main").hidden = true;
}

function reloadWithToken(text) {
  apiToken = text;
  sessionStorage.setItem(TOKEN_KEY, text);
  location.reload();
}

function setTheme(scheme) {
  document.documentElement.style.colorScheme = scheme;
  byId("theme").value = scheme;
  localStorage.setItem("theme", scheme);
}

function moveInList(step) {
  const buttons = [...document.querySelectorAll(".pick")];
  const index = buttons.indexOf(document.activeElement) + step;
  buttons[Math.max(0, Math.min(buttons.length - 1, index))]?.focus();
}

const SHORTCUTS = {
  "/": () => byId("filter").focus(),
  "?": () => byId("help").showModal(),
  j: () => moveInList(1),
  k: () => moveInList(-1),
  Escape: () => { location.hash = ""; },
};

function handleKey(event) {
  const isTyping = event.target.matches("input, select") || document.querySelector("dialog[open]");
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  if (isTyping || hasModifier || !SHORTCUTS[event.key]) return;
  event.preventDefault();
  SHORTCUTS[event.key]();
}

function listen(id, type, handler) {
  byId(id).addEventListener(type, handler);
}

listen("filter", "input", () => {
  resetList();
  if (isListTruncated) runNow(loadCounters);
});
listen("order", "change", resetList);
listen("new", "click", resetList);
listen("previous", "click", () => turnPage(-1));
listen("next", "click", () => turnPage(1));
listen("ranges", "click", event => {
  selectRange(event.target.textContent);
  runNow(loadWindows);
});
listen("plot", "pointermove", handleChartPointer);
listen("plot", "pointerdown", handleChartPointer);
listen("plot", "pointerleave", () => {
  hoveredIndex = null;
  showHovered();
});
listen("plot", "keydown", handleChartKey);
listen("edit", "click", toggleEditing);
listen("amount", "input", showAmount);
listen("add", "click", addAmount);
listen("set", "click", askToSet);
listen("confirm", "click", runConfirmedAction);
listen("cancel", "click", () => byId("question").close());
listen("sign-in", "submit", event => {
  event.preventDefault();
  reloadWithToken(byId("token").value.trim());
});
listen("sign-out", "click", () => reloadWithToken(""));
listen("theme", "change", event => setTheme(event.target.value));
addEventListener("keydown", handleKey);
addEventListener("hashchange", readHash);
document.addEventListener("visibilitychange", poll);
new ResizeObserver(showChart).observe(byId("plot"));

setTheme(localStorage.getItem("theme") ?? "light dark");
byId("sign-out").hidden = apiToken === "";
byId("theme").hidden = false;
byId("links").hidden = apiToken !== ""; // plain links cannot carry the token
const wideScreen = matchMedia("(min-width: 801px)");
const foldNodeList = () => { byId("nodes").open = wideScreen.matches; };
wideScreen.addEventListener("change", foldNodeList);
foldNodeList();
readHash();
