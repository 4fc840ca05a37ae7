// The page warns, and sends fresh reads, only while its node may lack writes.

import assert from "node:assert/strict";
import {test} from "node:test";

import {ApiError} from "dashboard/api.js";
import {CatchUp} from "dashboard/catchup.js";

const up = {state: "active", reachable: true};
const silent = {state: "active", reachable: false};
const dead = {state: "dead", reachable: false};

// Each step is an outage or a poll of the peers. A poll during which the page warns sends a fresh
// read, and has that read's `nodes`, or its error `status`.
const OUTAGE = "outage";
const STORIES = {
  "peers join, miss heartbeats and die": [
    {peers: []},
    {peers: [up]},
    {peers: [up, silent]},
    {peers: [up, up]},
    {peers: [up, dead]},
  ],
  "the node takes its peer for dead at first": [
    OUTAGE,
    {peers: [dead], nodes: 1},
    {peers: [up], status: 504},
    {peers: [up], nodes: 2},
    {peers: [up]},
    {peers: [up, up]},
  ],
  "the read misses a peer that was up": [
    OUTAGE,
    {peers: [up], nodes: 1},
    {peers: [up], nodes: 2},
    {peers: [up]},
  ],
  "a peer hangs, is declared dead, and returns": [
    OUTAGE,
    {peers: [up, silent], status: 504},
    {peers: [up, dead], nodes: 2},
    {peers: [up, dead]},
    {peers: [up, up], nodes: 3},
    {peers: [up, up]},
  ],
  "a partition heals": [{peers: [dead]}, {peers: [up], nodes: 2}, {peers: [up]}],
  "a peer stays active but unreachable": [
    OUTAGE,
    ...Array(4).fill({peers: [up, silent], status: 504}),
    {peers: [up, silent]},
  ],
  "a peer misses a heartbeat during a long fetch": [
    OUTAGE,
    ...Array(10).fill({peers: [up], status: 504}),
    {peers: [silent], status: 504},
    {peers: [up], nodes: 2},
  ],
  "the reads keep failing": [OUTAGE, ...Array(60).fill({peers: [up], status: 504}), {peers: [up]}],
  "the node restarts alone, and is then called": [
    OUTAGE,
    {peers: []},
    {peers: [up], status: 503},
    {peers: [up], nodes: 2},
    {peers: [up]},
  ],
  "the read is refused": [OUTAGE, {peers: [up], status: 401}, {peers: [up]}],
};

async function checkPoll(catchUp, {peers, nodes, status}, get) {
  const shouldWarn = Boolean(nodes || status);
  catchUp.recordPeers(peers);
  assert.equal(catchUp.isUnderWay, shouldWarn);

  get.mock.mockImplementation(async () => {
    if (status) throw new ApiError(status, "the read has failed");
    return {nodes};
  });
  const hasFetched = await catchUp.fetchMissedWrites(get);
  assert.equal(get.mock.callCount(), shouldWarn ? 1 : 0);
  assert.equal(hasFetched, Boolean(nodes));

  if (hasFetched) {
    assert.ok(catchUp.isUnderWay, "the page still has the old numbers");
    catchUp.recordNewNumbers();
  }
}

for (const [name, steps] of Object.entries(STORIES)) {
  test(name, async ({mock}) => {
    const catchUp = new CatchUp();
    for (const step of steps) {
      if (step === OUTAGE) catchUp.recordOutage();
      else await checkPoll(catchUp, step, mock.fn());
    }
  });
}
