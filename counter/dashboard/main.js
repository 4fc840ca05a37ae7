// Signs in, and then keeps the page up to date: view.js reads the view from the URL, report.js
// loads its numbers, and summary.js and ranking.js show them.

import {
  NO_RESPONSE, Permissions, Poller, getToken, reloadWithToken, request,
} from "dashboard/api.js";
import {Cluster} from "dashboard/cluster.js";
import {byId, setChildren} from "dashboard/dom.js";
import {formatList} from "dashboard/format.js";
import {Panel} from "dashboard/panel.js";
import {parsePeriod} from "dashboard/periods.js";
import {Ranking} from "dashboard/ranking.js";
import {LiveHistory, chooseKind, loadKinds, loadReport} from "dashboard/report.js";
import {showSummary} from "dashboard/summary.js";
import {connectControls, readView, showKinds, showPeriod} from "dashboard/view.js";

class Dashboard {
  #permissions;
  #panel;
  #ranking;
  #pollers;
  #history = new LiveHistory();
  #shownQuery = null;
  #reportPoller = new Poller({
    task: get => this.#refresh(get),
    onError: error => this.#showError(error),
    minPauseMs: 1000,
  });

  constructor(permissions) {
    const createPanel = () => new Panel(permissions, () => this.#reportPoller.restart());
    const cluster = new Cluster(permissions);
    const onError = error => error.status === 401 ? this.#showError(error) : cluster.showOffline();
    this.#permissions = permissions;
    this.#panel = createPanel();
    this.#ranking = new Ranking(createPanel());
    this.#pollers = [
      this.#reportPoller,
      new Poller({task: get => cluster.refresh(get), onError, minPauseMs: 2000, timeoutMs: 4000}),
      new Poller({task: get => cluster.refreshLimits(get), onError, minPauseMs: 60_000}),
    ];
    byId("summary").append(this.#panel.element);
  }

  start() {
    const restartAll = () => {
      this.#history.clear();
      for (const poller of this.#pollers) poller.restart();
    };
    connectControls();
    document.addEventListener("visibilitychange", restartAll);
    addEventListener("hashchange", () => {
      byId("report").ariaBusy = "true";
      this.#reportPoller.restart();
    });
    restartAll();
  }

  async #refresh(get) {
    const view = readView();
    const kinds = await loadKinds(get, view.prefix);
    const kind = chooseKind(kinds, view);
    showKinds(kinds, kind);
    const now = kind.width && JSON.parse(await get("time")).time * 1000;
    const period = kind.width && parsePeriod(view.period, kind.width, now);
    showPeriod(period);
    if (kinds.length === 0 && (view.prefix || !this.#permissions.mayRead("default"))) {
      showMessage(view.prefix ? `No name starts with “${view.prefix}”.` : "No counters yet.");
      return;
    }
    const report = await loadReport(get, view, {kind, period, now, history: this.#history});
    const query = JSON.stringify(report.query);
    showMessage("");
    showSummary(report);
    this.#panel.show(report.summary, report.only);
    this.#ranking.show(report, query !== this.#shownQuery);
    this.#shownQuery = query;
  }

  #showError(error) {
    this.#history.clear();
    if (error.status === 401) {
      for (const poller of this.#pollers) poller.stop();
      askForToken(error);
    } else if (error.status !== NO_RESPONSE || byId("report").ariaBusy !== "false") {
      showMessage(error.message); // otherwise the last numbers still fit the view, so they stay
    }
  }
}

/** Show a message in place of the report, or the report if the message is empty. */
function showMessage(text) {
  setChildren(byId("message"), text);
  byId("message").hidden = text === "";
  byId("report").hidden = text !== "";
  byId("report").ariaBusy = "false";
}

function askForToken({status}) {
  let prompt = "This node requires a token.";
  if (getToken()) prompt = "That token is invalid or has been revoked.";
  if (status === 403) prompt = "That token may not read any counters.";
  setChildren(byId("sign-in-prompt"), prompt);
  for (const id of ["controls", "message", "report", "health", "access"]) byId(id).hidden = true;
  byId("sign-in").hidden = false;
  byId("token").focus();
}

function describeAccess(permissions) {
  const facts = [];
  if (!permissions.mayRead("")) facts.push(`Limited to ${formatList(permissions.read)}`);
  if (permissions.write.length + permissions.count.length === 0) facts.push("Read-only");
  return facts.join(" · ");
}

byId("sign-in").onsubmit = event => {
  event.preventDefault();
  reloadWithToken(byId("token").value.trim());
};
byId("sign-out").onclick = () => reloadWithToken("");

try {
  const permissions = new Permissions(JSON.parse(await request("permissions")));
  setChildren(byId("access"), describeAccess(permissions));
  byId("sign-out").hidden = getToken() === "";
  new Dashboard(permissions).start();
} catch (error) {
  if (error.status === 401 || error.status === 403) askForToken(error);
  else showMessage(`${error.message} Reload the page to try again.`);
}
