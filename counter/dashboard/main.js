// Signs in, and then keeps the page up to date: view.js reads the view from the URL, report.js
// loads its numbers, and summary.js and ranking.js show them.

import * as api from "dashboard/api.js";
import {Cluster} from "dashboard/cluster.js";
import {byId, setChildren} from "dashboard/dom.js";
import {formatList} from "dashboard/format.js";
import {Panel} from "dashboard/panel.js";
import {parsePeriod} from "dashboard/periods.js";
import {Ranking} from "dashboard/ranking.js";
import * as reports from "dashboard/report.js";
import {showSummary} from "dashboard/summary.js";
import {connectControls, readView, showKinds, showPeriod} from "dashboard/view.js";

const REPORT_PACE = {minPauseMs: 1000, maxPauseMs: 300_000, timeoutMs: 30_000};
const CLUSTER_PACE = {minPauseMs: 2000, maxPauseMs: 10_000, timeoutMs: 4000};

function startDashboard(permissions) {
  const reportPoller = api.createPoller({task: refresh, onError: showError, ...REPORT_PACE});
  const cluster = new Cluster(permissions);
  const onError = error => error.status === 401 ? showError(error) : cluster.showOffline();
  const task = get => cluster.refresh(get);
  const pollers = [reportPoller, api.createPoller({task, onError, ...CLUSTER_PACE})];
  const panel = new Panel(permissions, reportPoller.restart);
  const ranking = new Ranking(new Panel(permissions, reportPoller.restart));
  const history = new reports.LiveHistory();
  let shown = {hash: null, query: {}}; // where the numbers on the page came from

  async function refresh(get) {
    const view = readView();
    const kinds = await reports.loadKinds(get, view.prefix);
    const shownWindow = view.prefix === shown.query.prefix ? shown.query.window : null;
    const kind = await reports.chooseKind(get, kinds, view, shownWindow);
    showKinds(kinds, kind);
    const now = kind.width && JSON.parse(await get("time")).time * 1000;
    const period = kind.width && parsePeriod(view.period, kind.width, now);
    showPeriod(period);
    const example = kinds.length === 0 && suggestCounter(view.prefix, permissions);
    if (kind.width) history.clear(); // it gets no samples meanwhile
    const report = kind.width
      ? await reports.loadWindowedReport(get, view, kind, period, now)
      : await reports.loadPlainReport(get, view, kind, history);
    if (example) report.only = example;
    showMessage("");
    showSummary(report);
    panel.show(report.summary, report.only);
    ranking.show(report, JSON.stringify(report.query) === JSON.stringify(shown.query));
    shown = {hash: location.hash, query: report.query};
    byId("download").disabled = false;
  }

  function showError(error) {
    history.clear();
    if (error.status === 401) {
      for (const poller of pollers) poller.stop();
      askForToken(error);
    } else if (error.status === api.NO_RESPONSE && shown.hash === location.hash) {
      byId("stale").hidden = false; // the last numbers still fit the view, so they stay
    } else {
      showMessage(error.message);
    }
  }

  function restartAll() {
    history.clear();
    for (const poller of pollers) poller.restart();
  }

  byId("summary").append(panel.element);
  connectControls();
  document.addEventListener("visibilitychange", restartAll);
  addEventListener("hashchange", () => {
    byId("download").disabled = true; // it would save the previous view
    reportPoller.restart();
  });
  restartAll();
}

/** Return a counter for the user to try in an empty view. Throws ApiError if there is none. */
function suggestCounter(filter, {write, mayRead, mayCount}) {
  if (filter) throw new api.ApiError(404, `no name starts with “${filter}”`);
  const ownNames = write.map(prefix => prefix.replace(/\/$/, "/visits"));
  const name = [api.DEFAULT_NAME, ...ownNames].find(name => mayRead(name) && mayCount(name));
  if (!name) throw new api.ApiError(404, "no counters yet");
  return api.parseName(name);
}

/** Show a message in place of the report, or the report if the message is empty. */
function showMessage(text) {
  setChildren(byId("message"), text);
  byId("report").hidden = text !== "";
  byId("stale").hidden = true;
}

function askForToken({status}) {
  let prompt = "This node requires a token.";
  if (api.getToken()) prompt = "That token is invalid or has been revoked.";
  if (status === 403) prompt = "That token may not read any counters.";
  setChildren(byId("sign-in-prompt"), prompt);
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
  api.reloadWithToken(byId("token").value.trim());
};
byId("sign-out").onclick = () => api.reloadWithToken("");

try {
  const permissions = await api.loadPermissions();
  setChildren(byId("access"), describeAccess(permissions));
  byId("sign-out").hidden = api.getToken() === "";
  startDashboard(permissions);
} catch (error) {
  if (error.status === 401 || error.status === 403) askForToken(error);
  else showMessage(`${error.message} Reload the page to try again.`);
}
