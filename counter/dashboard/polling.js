// API requests and the polling schedule.

const NO_RESPONSE = 0; // used in place of an HTTP status

// Distinguishes a failed request from a bug in this script.
class RequestError extends Error {
  constructor(status, {detail, type = ""}) {
    super(detail);
    this.status = status;
    this.type = type;
  }
}

const TOKEN_KEY = "counter token";
let apiToken = sessionStorage.getItem(TOKEN_KEY) ?? "";

// Paths are relative so that a proxy can mount the node under a prefix.
async function request(path, options = {}) {
  const headers = {...options.headers};
  if (apiToken) headers.Authorization = `Bearer ${apiToken}`;
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  let response;
  let text;
  try {
    response = await fetch(path, {...options, headers, signal, cache: "no-store"});
    text = await response.text();
  } catch {
    throw new RequestError(NO_RESPONSE, {detail: "this node is not responding"});
  }
  const isJson = text.startsWith("{"); // metrics and proxy error pages are not JSON
  if (response.ok) return isJson ? parseJson(text) : text;
  const fallback = {detail: `${response.status} ${response.statusText}`};
  throw new RequestError(response.status, isJson ? JSON.parse(text) : fallback);
}

const IMMEDIATELY = 0; // a due time that also skips the pause between requests
const statusJob = {run: loadStatus, intervalMs: STATUS_INTERVAL_MS, dueAt: IMMEDIATELY};
const jobs = [
  statusJob,
  {run: loadReadiness, intervalMs: READINESS_INTERVAL_MS, dueAt: IMMEDIATELY},
  {run: loadCounters, intervalMs: LIST_INTERVAL_MS, dueAt: IMMEDIATELY},
  {run: loadWindows, intervalMs: WINDOWS_INTERVAL_MS, dueAt: IMMEDIATELY},
  {run: loadHistory, intervalMs: HISTORY_INTERVAL_MS, dueAt: IMMEDIATELY},
  {run: loadLimits, intervalMs: LIMITS_INTERVAL_MS, dueAt: IMMEDIATELY},
];
let pollTimer = 0;
let isPolling = false;

function setDue(run, dueAt) {
  jobs.find(job => job.run === run).dueAt = dueAt;
}

function runNow(...functions) {
  for (const run of functions) setDue(run, IMMEDIATELY);
  poll();
}

// Run the most overdue job and schedule the next poll.
async function poll() {
  clearTimeout(pollTimer);
  const isAskingForToken = !byId("sign-in").hidden;
  if (isPolling || isAskingForToken || document.hidden) return;
  isPolling = true;
  // The status job takes priority, and is the only one to run while the node is unreachable.
  const isStatusNext = isOffline || statusJob.dueAt < Date.now() + MIN_PAUSE_MS;
  const job = isStatusNext ? statusJob : findNextJob();
  job.dueAt = Date.now() + job.intervalMs;
  try {
    await job.run();
    handleSuccess();
  } catch (error) {
    handleFailure(error);
  } finally {
    isPolling = false;
    pollTimer = setTimeout(poll, computePause());
  }
}

const findNextJob = () => jobs.reduce((next, job) => job.dueAt < next.dueAt ? job : next);

function computePause() {
  const {dueAt} = findNextJob();
  if (dueAt === IMMEDIATELY && !isOffline) return 0;
  return Math.max(MIN_PAUSE_MS, dueAt - Date.now());
}
