// Signs in, and then keeps the page up to date. view.js reads the view from the URL. It is either
// the overview (overview.js) or one report, which report.js loads for summary.js and ranking.js.

import * as api from "dashboard/api.js";
import {LiveHistory} from "dashboard/bars.js";
import {Cluster} from "dashboard/cluster.js";
import {byId, setChildren} from "dashboard/dom.js";
import {formatList} from "dashboard/format.js";
import {Overview, loadOverview} from "dashboard/overview.js";
import {Panel} from "dashboard/panel.js";
import {Ranking} from "dashboard/ranking.js";
import * as reports from "dashboard/report.js";
import {showSummary} from "dashboard/summary.js";
import {connectControls, readView, showKinds, showPeriod} from "dashboard/view.js";
import {findZone} from "dashboard/zones.js";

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
  const overview = new Overview();
  const history = new LiveHistory();
  let shown = {hash: null, query: {}}; // where the numbers on the page came from

  async function refresh(get) {
    const view = {...readView(), zone: findZone(readView().tz)};
    const {segments, omitted} = await reports.loadSegments(get, view);
    if (segments.length === 0) {
      showKinds([]);
      segments.push(suggestCounter(view.prefix, permissions));
    }
    const shownWindow = view.prefix === shown.query.prefix ? shown.query.window : null;
    const segment = reports.chooseSegment(segments, view, shownWindow);
    showKinds(view.prefix.endsWith("/") ? segments : [], segment);
    const query = segment
      ? await refreshReport(get, view, segment)
      : await refreshOverview(get, view, segments, omitted);
    shown = {hash: location.hash, query};
  }

  async function refreshOverview(get, view, segments, omitted) {
    const windowed = segments.find(segment => segment.width);
    const time = windowed && loadTime(get); // if this fails, plain counters are still shown
    overview.show(segments, await loadOverview(get, view, segments, time, history), omitted);
    const now = await time?.catch(() => null);
    showPeriod(now && reports.periodOf(view, windowed, now), true);
    showPart("overview");
    return {};
  }

  async function refreshReport(get, view, segment) {
    const now = segment.width && await loadTime(get);
    showPeriod(now && reports.periodOf(view, segment, now), false);
    const report = await reports.loadReport(get, view, segment, now, history);
    showPart("report");
    showSummary(report);
    panel.show(report.summary, report.only, report.only !== null && !segment.width);
    ranking.show(report, JSON.stringify(report.query) === JSON.stringify(shown.query));
    byId("download").disabled = false;
    return report.query;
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

const loadTime = async get => JSON.parse(await get("time")).time * 1000;

/** Return a segment for the user to try in an empty view. Throws ApiError if there is none. */
function suggestCounter(filter, {write, mayRead, mayCount}) {
  if (filter) throw new api.ApiError(404, `no name starts with “${filter}”`);
  const ownNames = write.map(prefix => prefix.replace(/\/$/, "/visits"));
  const name = [api.DEFAULT_NAME, ...ownNames].find(name => mayRead(name) && mayCount(name));
  if (!name) throw new api.ApiError(404, "no counters yet");
  return reports.createSegment({name, window: api.PLAIN_WINDOW, counters: 0});
}

/** Show "overview", "report" or "message", and hide the others. */
function showPart(part) {
  for (const id of ["overview", "report", "message"]) byId(id).hidden = id !== part;
  byId("stale").hidden = true;
}

function showMessage(text) {
  showPart("message");
  setChildren(byId("message"), text);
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
