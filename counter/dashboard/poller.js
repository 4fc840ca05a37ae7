// Repeats a task without putting much load on the node.

import {ApiError, request} from "dashboard/api.js";

// Pausing 15 times as long as a run takes keeps the node busy for at most 6% of the time.
const PAUSE_PER_RUN_TIME = 15;
const MIN_COST_MS = 10; // A browser with a coarse clock may measure 0, which never doubles.

/** Repeats a task while the tab is visible. The longer the task takes, the longer the pauses. */
export class Poller {
  #task;
  #onError;
  #pauseLimits;
  #timeoutMs;
  #previousCostMs = null; // See planNextRun().
  #timer;
  #currentRun = new AbortController();

  /**
   *   task        an async function, which sends its requests with its argument, get(path, query)
   *   onError     receives the ApiError of a run that has failed
   *   minPauseMs  the shortest pause between two runs
   *   maxPauseMs  the longest pause between two runs
   *   timeoutMs   the time limit for each request
   */
  constructor({task, onError, minPauseMs, maxPauseMs, timeoutMs}) {
    this.#task = task;
    this.#onError = onError;
    this.#pauseLimits = {minPauseMs, maxPauseMs};
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Cancel any run that is in progress, and begin a new series of runs unless the tab is hidden.
   * The cost of earlier runs is forgotten, because the task may now load another view.
   */
  restart() {
    this.stop();
    this.#previousCostMs = null;
    this.#run();
  }

  stop() {
    clearTimeout(this.#timer);
    this.#currentRun.abort();
  }

  /** Run the task, and schedule the next run of the series. */
  async #run() {
    this.#currentRun.abort(); // A run that has failed may have left other requests in flight.
    if (document.hidden) return;

    this.#currentRun = new AbortController();
    const cancellation = this.#currentRun.signal;
    const startedAt = performance.now();
    await this.#runTask(cancellation);
    if (cancellation.aborted) return;

    const runMs = performance.now() - startedAt;
    const {costMs, pauseMs} = planNextRun(runMs, this.#previousCostMs, this.#pauseLimits);
    this.#previousCostMs = costMs;
    this.#timer = setTimeout(() => this.#run(), pauseMs);
  }

  async #runTask(cancellation) {
    const get = (path, query) => {
      const signal = AbortSignal.any([cancellation, AbortSignal.timeout(this.#timeoutMs)]);
      return request(path, query, {signal});
    };

    try {
      await this.#task(get);
    } catch (error) {
      if (!(error instanceof ApiError)) {
        reportError(error); // This is a bug in the page, so it belongs in the browser's console.
      } else if (!cancellation.aborted) {
        this.#onError(error);
      }
    }
  }
}

/**
 * Return {costMs, pauseMs} for a run that has taken `runMs`: an estimate of its *cost*, which is the
 * time for which it kept the node busy, and the pause before the next run.
 *
 *   previousCostMs  the cost of the run before, or null if this run is the first of its series
 */
export function planNextRun(runMs, previousCostMs, {minPauseMs, maxPauseMs}) {
  // The first run of a view is often slower than the later ones, so it earns no longer pause.
  if (previousCostMs === null) return {costMs: runMs, pauseMs: minPauseMs};

  // `runMs` includes any wait for a stalled node. Taken in full, a few short stalls would stop the
  // numbers for most of a minute. So the cost falls at once, but at most doubles with each run.
  const costMs = Math.min(runMs, 2 * Math.max(previousCostMs, MIN_COST_MS));

  // Use the lower of the last two costs, so that a single slow run does not delay the next one.
  const wantedPauseMs = PAUSE_PER_RUN_TIME * Math.min(costMs, previousCostMs);
  return {costMs, pauseMs: Math.min(Math.max(wantedPauseMs, minPauseMs), maxPauseMs)};
}
