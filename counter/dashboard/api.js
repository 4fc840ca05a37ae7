// Requests to the node that served the page. URLs are relative, so a proxy may add a path.

import {capitalize} from "dashboard/format.js";

const TOKEN_KEY = "counter-token";
const DEFAULT_KEEP = 60;
const WRITE_TIMEOUT_MS = 10_000;
const REST_PER_WORK = 30; // a poller keeps the node busy for at most about 3% of the time

export const DEFAULT_NAME = "default";
export const PLAIN_WINDOW = "none";
export const NO_RESPONSE = 0;
export const getToken = () => sessionStorage.getItem(TOKEN_KEY) ?? "";

export function reloadWithToken(token) {
  sessionStorage.setItem(TOKEN_KEY, token);
  location.reload();
}

/** A failed request. `status` is an HTTP status or NO_RESPONSE, and `message` is a sentence. */
export class ApiError extends Error {
  constructor(status, detail) {
    super(`${capitalize(detail)}.`);
    this.status = status;
  }
}

/** Send a request and return the response's body as text. Throws ApiError. */
export async function request(path, query = {}, options = {}) {
  const headers = getToken() ? {Authorization: `Bearer ${getToken()}`} : {};
  const parameters = String(new URLSearchParams(query)).replaceAll("+", "%20");
  const url = parameters ? `${path}?${parameters}` : path;
  const doubt = options.method ? ", but the change may have been made" : "";
  const fail = () => { throw new ApiError(NO_RESPONSE, `the node did not respond${doubt}`); };
  const response = await fetch(url, {headers, ...options}).catch(fail);
  const body = await response.text().catch(fail);
  if (response.ok) return body;
  const isFromNode = response.headers.get("Content-Type")?.includes("problem+json");
  if (isFromNode) throw new ApiError(response.status, JSON.parse(body).detail);
  throw new ApiError(NO_RESPONSE, `a proxy responded with status ${response.status}${doubt}`);
}

/** Send a request that changes something. Throws ApiError. */
export function write(method, path, query = {}) {
  return request(path, query, {method, signal: AbortSignal.timeout(WRITE_TIMEOUT_MS)});
}

/** Parse JSON. Integers that are too large for a Number become BigInts, so they stay exact. */
export function parseJson(text) {
  const isTooLarge = value => Number.isInteger(value) && !Number.isSafeInteger(value);
  return JSON.parse(text, (_, value, token) => isTooLarge(value) ? BigInt(token.source) : value);
}

/** Split a name such as "visits@1d:400". The `name` that is returned has no retention. */
export function parseName(text) {
  const [base, suffix] = text.split("@");
  const [window = PLAIN_WINDOW, keep = DEFAULT_KEEP] = suffix?.split(":") ?? [];
  return {name: suffix ? `${base}@${window}` : base, base, window, keep: Number(keep)};
}

/**
 * Return {restart, stop} for a task that repeats while the tab is visible. The longer its requests
 * take, the longer the pause between runs. It sends them with its argument, `get(path, query)`.
 */
export function createPoller({task, onError, minPauseMs, maxPauseMs, timeoutMs}) {
  let timer = null;
  let currentRun = new AbortController();
  let lastWorkMs = 0;
  let fastestMs = Infinity; // approximates the network's share of each response time

  /** Run the task now, cancelling a run that is under way. In a hidden tab, just stop. */
  async function restart() {
    stop();
    if (document.hidden) return;
    const run = currentRun = new AbortController();
    let workMs = 0;
    let countedUntil = 0; // requests may overlap, and that time counts once

    const get = async (path, query) => {
      const startedAt = performance.now();
      const signal = AbortSignal.any([run.signal, AbortSignal.timeout(timeoutMs)]);
      let networkMs = 0;
      try {
        const body = await request(path, query, {signal});
        networkMs = fastestMs = Math.min(fastestMs, performance.now() - startedAt);
        return body;
      } finally {
        workMs += performance.now() - Math.max(startedAt + networkMs, countedUntil);
        countedUntil = performance.now();
      }
    };

    await task(get).catch(error => {
      if (!(error instanceof ApiError)) reportError(error);
      else if (!run.signal.aborted) onError(error);
    });
    if (run.signal.aborted) return;
    const restMs = REST_PER_WORK * Math.min(workMs, lastWorkMs); // ignores a single hiccup
    lastWorkMs = workMs;
    timer = setTimeout(restart, Math.min(Math.max(minPauseMs, restMs), maxPauseMs));
  }

  function stop() {
    clearTimeout(timer);
    currentRun.abort();
  }

  return {restart, stop};
}

/** Return what the caller's token permits, with a test for each action. Throws ApiError. */
export async function loadPermissions() {
  const {read, write, count} = JSON.parse(await request("permissions"));
  const mayRead = name => read.some(prefix => name.startsWith(prefix));
  const mayWrite = name => write.some(prefix => name.startsWith(prefix));
  const mayCount = name => mayWrite(name) || count.some(rule => matchesRule(name, rule));
  return {read, write, count, mayRead, mayWrite, mayCount};
}

/** Return whether a name matches a token's `count` rule, such as "shop/@1d:400". */
function matchesRule(name, rule) {
  const {base: prefix, window} = parseName(rule);
  return name.startsWith(prefix) && parseName(name).window === window;
}
