// The cluster's health: the button in the header, the list of nodes and the problem banner.

import {parseJson, write} from "dashboard/api.js";
import {byId, create, openDialog, setChildren} from "dashboard/dom.js";
import {formatCount, formatDuration, formatList, pluralize} from "dashboard/format.js";

const LARGE_BACKLOG = 1000; // a busy, healthy peer is always a few increments behind
const LARGE_SKEW_S = 1;
const MAX_NAMED = 3;

/** Return "healthy", "silent" or "dead". A silent peer has missed a heartbeat, but may recover. */
function getHealth(peer) {
  if (peer.state === "dead") return "dead";
  return peer.reachable ? "healthy" : "silent";
}

export class Cluster {
  #mayForget;
  #self = null;
  #peers = [];
  #isOffline = false;
  #readinessProblem = null;

  constructor(permissions) {
    this.#mayForget = permissions.mayWrite("");
  }

  /** Load and show the state of the nodes. */
  async refresh(get) {
    const {self, peers} = parseJson(await get("peers"));
    this.#readinessProblem = await get("readyz").then(() => null, error => {
      if (error.status !== 503) throw error;
      return error.message;
    });
    this.#self = self;
    this.#peers = peers.sort((one, other) => one.address.localeCompare(other.address));
    this.#isOffline = false;
    this.#show();
  }

  /** Show that the node that served the page has stopped responding. */
  showOffline() {
    this.#isOffline = true;
    this.#show();
  }

  #show() {
    if (this.#self === null) return;
    const {cluster, version, uptime_s} = this.#self;
    const problem = [...this.#describeProblem(), ...this.#describeLimits()];
    document.title = `${problem.length > 0 ? "⚠ " : ""}${cluster} · Counter`;
    document.body.classList.toggle("offline", this.#isOffline);
    setChildren(byId("cluster"), cluster);
    setChildren(byId("problem"), ...problem);
    setChildren(byId("about"), `Version ${version} · up for ${formatDuration(uptime_s)}`);
    const rows = this.#peers.map(peer => this.#createRow(peer));
    setChildren(byId("node-list"), this.#createOwnRow(), ...rows);

    const healths = ["healthy", ...this.#peers.map(getHealth)];
    const healthy = healths.filter(health => health === "healthy").length;
    const nodes = pluralize(healths.length, "node");
    const label = healthy === healths.length ? `${nodes} up` : `${healthy} of ${nodes} up`;
    setChildren(byId("health"), ...healths.map(createDot), label);
    byId("health").hidden = this.#isOffline;
  }

  /** Return the worst problem as text and links. Each change is read aloud, so omit durations. */
  #describeProblem() {
    const {data} = this.#self;
    const healthy = this.#peers.filter(peer => getHealth(peer) === "healthy");
    const failing = this.#peers.filter(peer => getHealth(peer) !== "healthy");
    if (this.#isOffline) {
      const links = healthy.slice(0, MAX_NAMED).flatMap(peer => [" Try ", this.#link(peer), "."]);
      return ["This node is not responding. These are the last known values.", ...links];
    }
    if (data && !data.ok) {
      return [`Cannot write the data file: ${data.error}. New increments are in memory only.`];
    }
    if (this.#readinessProblem) return [this.#readinessProblem];
    if (failing.length === 0) return [];
    const addresses = failing.map(peer => peer.address);
    const names = failing.length > MAX_NAMED ? `${failing.length} nodes` : formatList(addresses);
    return [`Cannot reach ${names}. Counting continues, but increments there may be missing.`];
  }

  #describeLimits() {
    const warnings = this.#isOffline ? [] : this.#self.limit_warnings ?? [];
    return warnings.map(({detail}) => create("p", {}, `Some writes are not counted: ${detail}.`));
  }

  #createOwnRow() {
    const {address, data} = this.#self;
    let state = "in memory only";
    if (data) state = data.ok ? "saving to disk" : "cannot save";
    const text = create("small", {}, `This node, ${state}`);
    return create("li", {}, createDot("healthy"), address ?? "", text);
  }

  #createRow(peer) {
    const health = getHealth(peer);
    const text = create("small", {}, describePeer(peer, this.#self));
    const row = create("li", {}, createDot(health), this.#link(peer), text);
    if (health === "dead" && this.#mayForget) {
      const onclick = () => askToForget(peer);
      row.append(create("button", {type: "button", value: peer.id, onclick}, "Forget…"));
    }
    return row;
  }

  /** Link to a peer's dashboard, unless a proxy is involved: peers may then be out of reach. */
  #link({address}) {
    if (!this.#self.address?.endsWith(`:${location.port}`)) return address;
    return create("a", {href: `${location.protocol}//${address}/${location.hash}`}, address);
  }
}

const createDot = health => create("span", {className: `dot ${health}`});

function describePeer(peer, self) {
  const silence = formatDuration(peer.silent_s);
  const health = getHealth(peer);
  if (health === "dead") return `Dead, last heard from ${silence} ago`;
  const facts = [health === "silent" ? `Not responding for ${silence}` : "Healthy"];
  if (peer.unconfirmed >= (health === "silent" ? 1 : LARGE_BACKLOG)) {
    facts.push(`${formatCount(peer.unconfirmed)} behind`);
  }
  if (peer.version && peer.version !== self.version) facts.push(`version ${peer.version}`);
  const skew = `${formatDuration(Math.abs(peer.skew_s))} ${peer.skew_s > 0 ? "fast" : "slow"}`;
  if (Math.abs(peer.skew_s) > LARGE_SKEW_S) facts.push(`clock ${skew}`);
  return facts.join(", ");
}

function askToForget({id, address}) {
  openDialog({
    title: `Forget ${address}?`,
    text: "Do this only if the node will not come back. What it has replicated stays counted.",
    verb: "Forget",
    action: () => write("POST", `peers/${id}/forget`),
  });
}
