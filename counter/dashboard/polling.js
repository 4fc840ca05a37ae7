// API requests and the polling schedule.

class RequestError extends Error { // a failed request, as opposed to a bug
  constructor(status, {detail, type = ""}) {
    super(detail);
    this.status = status; // 0 if there was no response
    this.type = type;
  }
}

const TOKEN_KEY = "counter token"; // stored for this tab only
let token = sessionStorage.getItem(TOKEN_KEY) ?? "";

// Paths are relative so that a proxy can mount the node under a prefix.
async function request(path, options = {}) {
  const headers = {...options.headers};
  if (token) headers.Authorization = `Bearer ${token}`;
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  let response;
  let text;
  try {
    response = await fetch(path, {...options, headers, signal, cache: "no-store"});
    text = await response.text();
  } catch {
    throw new RequestError(0, {detail: "this node is not responding"});
  }
  const isJson = text.startsWith("{"); // metrics and proxy error pages are not JSON
  if (response.ok) return isJson ? parseJson(text) : text;
  const otherwise = {detail: `${response.status} ${response.statusText}`};
  throw new RequestError(response.status, isJson ? JSON.parse(text) : otherwise);
}

const jobs = [
  {run: loadStatus, intervalMs: STATUS_INTERVAL_MS, dueAt: 0},
  {run: loadReadiness, intervalMs: READINESS_INTERVAL_MS, dueAt: 0},
  {run: loadCounters, intervalMs: LIST_INTERVAL_MS, dueAt: 0},
  {run: loadWindows, intervalMs: WINDOWS_INTERVAL_MS, dueAt: 0},
  {run: loadHistory, intervalMs: HISTORY_INTERVAL_MS, dueAt: 0},
  {run: loadLimits, intervalMs: LIMITS_INTERVAL_MS, dueAt: 0},
];
let timer = 0;
let isPolling = false;

function setDue(run, dueAt) {
  jobs.find(job => job.run === run).dueAt = dueAt;
}

function runNow(...functions) {
  for (const run of functions) setDue(run, 0);
  poll();
}

// Run the most overdue job and schedule the next poll.
async function poll() {
  clearTimeout(timer);
  const isAskingForToken = !byId("sign-in").hidden;
  if (isPolling || isAskingForToken || document.hidden) return;
  isPolling = true;
  // The status job takes priority, and is the only one to run while the node is unreachable.
  let job = jobs[0];
  const isStatusNext = isOffline || job.dueAt < Date.now() + PAUSE_MS;
  if (!isStatusNext) job = jobs.reduce((first, other) => other.dueAt < first.dueAt ? other : first);
  job.dueAt = Date.now() + job.intervalMs;
  try {
    await job.run();
    showSuccess();
  } catch (error) {
    showFailure(error);
  } finally {
    isPolling = false;
    timer = setTimeout(poll, computePause());
  }
}

function computePause() {
  const dueAt = Math.min(...jobs.map(job => job.dueAt));
  if (dueAt === 0 && !isOffline) return 0; // initial load
  return Math.max(PAUSE_MS, dueAt - Date.now());
}
