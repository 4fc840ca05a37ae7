// Repeats a task without putting much load on the node.

import {ApiError, request} from "dashboard/api.js";

// Pausing 15 times as long as a run takes keeps the node busy for at most 6% of the time.
const PAUSE_PER_RUN_TIME = 15;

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
   * timer passes `previousRunMs`. Other runs may be for a new view, whose first run is often slow.
   */
  async restart(previousRunMs = 0) {
    this.stop();
    if (document.hidden) return;

    this.#currentRun = new AbortController();
    const cancellation = this.#currentRun.signal;
    const startedAt = performance.now();
    await this.#runTask(cancellation);

    if (!cancellation.aborted) {
      this.#scheduleNextRun(performance.now() - startedAt, previousRunMs);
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

  #scheduleNextRun(runMs, previousRunMs) {
    // Use the faster of the last two runs, so that a single slow run does not delay the next one.
    const typicalRunMs = Math.min(runMs, previousRunMs);
    const wantedPauseMs = Math.max(PAUSE_PER_RUN_TIME * typicalRunMs, this.#minPauseMs);
    const pauseMs = Math.min(wantedPauseMs, this.#maxPauseMs);
    this.#timer = setTimeout(() => this.restart(runMs), pauseMs);
  }
}
