// The pauses between the runs of a poller follow the cost of a view.

import assert from "node:assert/strict";
import {test} from "node:test";

import {planNextRun} from "dashboard/poller.js";

const LIMITS = {minPauseMs: 1000, maxPauseMs: 300_000};

// How long each run takes, and the pause after it, in milliseconds.
const SERIES = [
  ["short stalls", [10, 3000, 3000, 3000, 3000, 10], [1000, 1000, 1000, 1000, 1200, 1000]],
  ["one slow run", [400, 400, 2900, 400], [1000, 6000, 6000, 6000]],
  ["costly view", [9000, 2000, 2000], [1000, 30_000, 30_000]],
  ["very costly view", [25_000, 25_000], [1000, 300_000]],
  ["growing view", [0, 200, 200, 200, 200, 200, 200], [1000, 1000, 1000, 1000, 1200, 2400, 3000]],
];

for (const [name, runs, expectedPauses] of SERIES) {
  test(name, () => {
    const pauses = [];
    let previousCostMs = null;
    for (const runMs of runs) {
      const {costMs, pauseMs} = planNextRun(runMs, previousCostMs, LIMITS);
      pauses.push(pauseMs);
      previousCostMs = costMs;
    }
    assert.deepEqual(pauses, expectedPauses);
  });
}
