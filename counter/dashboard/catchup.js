// Finds out when a node that has missed writes has them all.
//
// A node that was frozen or cut off responds at once when it is back, but with its old counts.
// Fetching the missed writes can take it many seconds, and ordinary reads do not reveal that. A
// *fresh read* does: the node first syncs with its active peers, and the response says how many
// nodes that covered. For example, A has been frozen, and B has gone on counting:
//
//   1. A responds again, but takes B for dead. A fresh read covers 1 node, which is A itself.
//   2. The next GET /peers shows 2 nodes up. Another fresh read waits for B's writes, and covers 2.
//   3. The page loads its numbers again. They are now current.
//
// Only these extra reads wait for peers, so a peer that hangs never delays the numbers.

import {ApiError, FORBIDDEN, UNAUTHORIZED} from "dashboard/api.js";

// Any token may list one counter. The timeout, in seconds, is below the page's own for a request.
const FRESH_READ = {limit: 1, fresh: "active", timeout: 3};
// If fresh reads keep failing, the page gives up after a few minutes. A peer that only other nodes
// can reach stays active, and makes every such read fail. So beside such a peer, the page gives up
// after about 20 seconds, and leaves it to the banner's warning of that peer.
const MAX_FAILED_READS = 60;
const MAX_POLLS_WITH_UNREACHABLE_PEER = 4;
const ALL_NODES = Infinity;

/** Tracks whether the node that served the page may lack writes that its peers can send it. */
export class CatchUp {
  #nodesUp = 1; // This node and its reachable peers, according to the latest GET /peers.
  #nodesCovered = ALL_NODES; // How many nodes' writes this node is known to have.
  #hasPeers = false;
  #failedReads = 0;
  #pollsWithUnreachablePeer = 0; // In a row, and since the last outage or fresh read.
  #showsOldNumbers = false; // Whether the numbers on the page are older than the last fresh read.

  /** Whether the numbers on the page may lack writes that the node has missed. */
  get isUnderWay() {
    return this.#needsFreshRead || this.#showsOldNumbers;
  }

  get #needsFreshRead() {
    return this.#hasPeers && this.#nodesCovered < this.#nodesUp;
  }

  /** Call this while the node is not responding. */
  recordOutage() {
    this.#setNodesCovered(0);
  }

  /** Call this with the `peers` of each response to GET /peers. */
  recordPeers(peers) {
    this.#hasPeers = peers.length > 0;
    this.#nodesUp = 1 + peers.filter(peer => peer.reachable).length;

    const deadPeers = peers.filter(peer => peer.state === "dead").length;
    const activeNodes = 1 + peers.length - deadPeers;
    const hasUnreachablePeer = activeNodes > this.#nodesUp;
    this.#pollsWithUnreachablePeer = hasUnreachablePeer ? this.#pollsWithUnreachablePeer + 1 : 0;
    if (deadPeers > 0) {
      // A dead peer may be counting behind a partition, so its return calls for a fresh read.
      this.#nodesCovered = Math.min(this.#nodesCovered, activeNodes);
    } else if (this.#hasPeers && this.#nodesCovered >= activeNodes) {
      this.#nodesCovered = ALL_NODES; // A node that joins later needs no fresh read.
    }
  }

  /** Call this whenever the page has replaced its numbers. */
  recordNewNumbers() {
    this.#showsOldNumbers = false;
  }

  /**
   * Send a fresh read if one is needed, and return whether it has succeeded. The caller must then
   * load the numbers again, and cancel any requests for them that are already in flight.
   */
  async fetchMissedWrites(get) {
    if (!this.#needsFreshRead) return false;

    try {
      const {nodes} = await get("counts", FRESH_READ);
      this.#setNodesCovered(nodes);
      this.#showsOldNumbers = true;
      return true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;

      // A refusal is no reason to sign in again. If the token is invalid, the other reads say so.
      const isRefused = error.status === UNAUTHORIZED || error.status === FORBIDDEN;
      this.#failedReads += 1;
      const isHopeless =
        this.#failedReads >= MAX_FAILED_READS ||
        this.#pollsWithUnreachablePeer >= MAX_POLLS_WITH_UNREACHABLE_PEER;
      if (isRefused || isHopeless) this.#setNodesCovered(this.#nodesUp);
      return false;
    }
  }

  #setNodesCovered(count) {
    this.#nodesCovered = count;
    this.#failedReads = 0;
    this.#pollsWithUnreachablePeer = 0;
  }
}
