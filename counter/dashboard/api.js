// Requests to the node that served the page. URLs are relative, so a proxy may add a path.

import {capitalize} from "dashboard/format.js";

const TOKEN_KEY = "counter-token";
const WRITE_TIMEOUT_MS = 10_000;
const REST_PER_WORK = 30; // a poller keeps the node busy for at most about 3% of the time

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
  const fail = () => { throw new ApiError(NO_RESPONSE, "the node did not respond"); };
  const response = await fetch(url, {headers, ...options}).catch(fail);
  const body = await response.text().catch(fail);
  if (response.ok) return body;
  const isFromNode = response.headers.get("Content-Type")?.includes("problem+json");
  if (isFromNode) throw new ApiError(response.status, JSON.parse(body).detail);
  throw new ApiError(NO_RESPONSE, `a proxy responded with status ${response.status}`);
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

/**
 * Runs a task repeatedly while the tab is visible. The longer the node takes to answer the
 * task's requests, the longer the pause between runs.
 */
export class Poller {
  #options;
  #timer = null;
  #currentRun = new AbortController();
  #lastWorkMs = 0;
  #fastestMs = Infinity; // approximates the network's share of each response time

  /** `task` is called with `get(path, query)`, which is like request() but can be cancelled. */
  constructor({task, onError, minPauseMs, timeoutMs = 30_000}) {
    this.#options = {task, onError, minPauseMs, timeoutMs};
  }

  /** Run the task now, cancelling a run that is under way. In a hidden tab, just stop. */
  async restart() {
    this.stop();
    if (document.hidden) return;
    const {task, onError, minPauseMs, timeoutMs} = this.#options;
    const run = this.#currentRun = new AbortController();
    let workMs = 0;

    const get = async (path, query) => {
      const startedAt = performance.now();
      const signal = AbortSignal.any([run.signal, AbortSignal.timeout(timeoutMs)]);
      const body = await request(path, query, {signal});
      const elapsedMs = performance.now() - startedAt;
      this.#fastestMs = Math.min(this.#fastestMs, elapsedMs);
      workMs += elapsedMs - this.#fastestMs;
      return body;
    };

    try {
      await task(get);
    } catch (error) {
      if (!(error instanceof ApiError)) reportError(error);
      else if (!run.signal.aborted) onError(error);
    }
    if (run.signal.aborted) return;
    const restMs = REST_PER_WORK * Math.min(workMs, this.#lastWorkMs); // ignores a single hiccup
    this.#lastWorkMs = workMs;
    this.#timer = setTimeout(() => this.restart(), Math.max(minPauseMs, restMs));
  }

  stop() {
    clearTimeout(this.#timer);
    this.#currentRun.abort();
  }
}

/** What the caller's token permits, from the response to GET /permissions. */
export class Permissions {
  constructor({read, write, count}) {
    Object.assign(this, {read, write, count});
  }

  mayRead(name) {
    return this.read.some(prefix => name.startsWith(prefix));
  }

  mayWrite(name) {
    return this.write.some(prefix => name.startsWith(prefix));
  }

  /** Return whether the caller may add 1 to a counter. */
  mayCount(name) {
    const [base, width] = name.split("@");
    return this.mayWrite(name) || this.count.some(line => {
      const [prefix, window] = line.split("@");
      return base.startsWith(prefix) && width === window?.split(":")[0];
    });
  }
}
