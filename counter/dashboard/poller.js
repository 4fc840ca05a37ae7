// Repeats a task without putting much load on the node.

import {ApiError, request} from "dashboard/api.js";

// Pausing 15 times as long as a run takes keeps the node busy for at most 6% of the time.
const PAUSE_PER_RUN_TIME = 15;
const MIN_COST_MS = 10; // A browser with a coarse clock may measure 0, which never doubles.

/** Repeats a task while the tab is visible. The longer the task takes, the longer the pauses. */
export class Poller {
  #task;
  #onError;
  #minPauseMs;
  #maxPauseMs;
  #timeoutMs;
  #timer = null;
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
    this.#minPauseMs = minPauseMs;
    this.#maxPauseMs = maxPauseMs;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Cancel any run that is in progress, and run the task now unless the tab is hidden. Only the
   * timer passes `previousCostMs`. Other runs may be for a new view, which has another cost.
   */
  async restart(previousCostMs = null) {
    this.stop();
    if (document.hidden) return;

    this.#currentRun = new AbortController();
    const cancellation = this.#currentRun.signal;
    const startedAt = performance.now();
    await this.#runTask(cancellation);

    if (!cancellation.aborted) {
      this.#scheduleNextRun(performance.now() - startedAt, previousCostMs);
    }
  }

  stop() {
    clearTimeout(this.#timer);
    this.#currentRun.abort();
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

  /**
   * The time of a run only estimates its *cost* to the node, since it includes any wait for a
   * stalled node. Taken in full, a few short stalls would stop the numbers for most of a minute. So
   * the estimate falls at once, but at most doubles from one run to the next.
   */
  #scheduleNextRun(runMs, previousCostMs) {
    const maxCostMs = 2 * Math.max(previousCostMs ?? Infinity, MIN_COST_MS);
    const costMs = Math.min(runMs, maxCostMs);

    // Use the lower of the last two estimates, so that a single slow run does not delay the next
    // one. The first run of a view is often such a run.
    const wantedPauseMs = PAUSE_PER_RUN_TIME * Math.min(costMs, previousCostMs ?? 0);
    const pauseMs = Math.min(Math.max(wantedPauseMs, this.#minPauseMs), this.#maxPauseMs);
    this.#timer = setTimeout(() => this.restart(costMs), pauseMs);
  }
}
