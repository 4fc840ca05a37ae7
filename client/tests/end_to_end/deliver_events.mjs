// A queue worker for test_javascript.py. It reads events as JSON from its standard input, delivers
// them to examples/billing.mjs, and prints a line of JSON with the result of each delivery.

import {readFileSync} from "node:fs";

import * as billing from "../../../examples/billing.mjs";

const CONCURRENCY = 8;
const queue = JSON.parse(readFileSync(0, "utf8"));

async function work() {
  while (queue.length > 0) {
    const event = queue.shift();
    try {
      // biome-ignore lint/performance/noDynamicNamespaceImportAccess: Nothing is bundled here.
      const result = await billing[event.call]({...event, time: new Date(event.time)});
      console.log(JSON.stringify({id: event.id, result: result ?? null}));
    } catch (error) {
      if (!("cause" in error)) throw error;
      queue.push(event); // No node was available.
    }
  }
}

await Promise.all(Array.from({length: CONCURRENCY}, work));
