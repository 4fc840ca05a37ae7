// Cluster status, limits and the problem banner.

let own = null; // this node's entry in GET /peers
let peers = [];
let readinessError = null; // the /readyz error while the node is joining or shutting down
let limits = []; // {name, size, limit, option}
let memory = ""; // formatted resident memory
let isOffline = false; // the last request failed
let respondedAt = Date.now();

// Load the member list and the selected counter's value.
async function loadStatus() {
  const requested = selected;
  const query = requested ? `?count=${encodeURIComponent(requested)}` : "";
  const response = await request(`peers${query}`);
  if (own?.id !== response.self.id) setDue(loadReadiness, 0); // the node has restarted
  own = response.self;
  peers = response.peers;
  peers.sort((one, other) => one.address < other.address ? -1 : 1);
  showStatus();
  if (!requested || requested !== selected) return;
  selectedValue = response.count;
  showValue();
}

async function loadReadiness() {
  try {
    await request("readyz");
    readinessError = null;
    setDue(loadReadiness, Infinity);
  } catch (error) {
    if (error.status !== 503) throw error;
    readinessError = error;
  }
}

async function loadLimits() {
  const text = await request("metrics");
  const metrics = {};
  for (const [, name, value] of text.matchAll(/^(\w+) (\S+)$/gm)) metrics[name] = Number(value);
  const bytes = metrics.process_resident_memory_bytes;
  if (bytes) memory = ` · ${Math.round(bytes / 1e6)} MB`;
  limits = [];
  for (const [metric, limit] of Object.entries(metrics)) {
    const [, thing] = /^counter_(.*)_limit$/.exec(metric) ?? [];
    if (!thing) continue;
    const name = thing.replaceAll("_", " ");
    const option = `--max-${thing.replaceAll("_", "-")}`;
    limits.push({name, size: metrics[`counter_${thing}`], limit, option});
  }
  showLimits();
}

function showStatus() {
  showNodes();
  showProblem();
  showPermissions();
}

const isDown = node => node === own ? isOffline : node.state === "lost";
const portOf = node => (node.address ?? "").split(":").at(-1);

// Return a node's display name, omitting the port if all nodes share it.
function nameNode(node) {
  const hasSamePort = peers.length > 0 && peers.every(peer => portOf(peer) === portOf(own));
  if (!node.address) return "this node";
  return hasSamePort ? node.address.replace(/:\d+$/, "") : node.address;
}

// Link to a node's dashboard, unless a proxy is involved: the browser may then be unable to reach
// nodes directly.
function linkNode(node) {
  const port = location.port || {"http:": "80", "https:": "443"}[location.protocol];
  if (node === own || portOf(own) !== port) return nameNode(node);
  const href = `${location.protocol}//${node.address}/${location.hash}`;
  return create("a", {href}, nameNode(node));
}

function describeNode(node) {
  if (node !== own) return describePeer(node);
  if (isOffline) return "unreachable";
  if (!own.data) return "in memory only";
  if (!own.data.ok) return "not saved";
  return own.data.lag_s > 1 ? `${formatCount(own.data.lag_increments)} unsaved` : "saved";
}

function describePeer(peer) {
  const facts = ["in sync"];
  if (peer.unconfirmed > 0) facts[0] = `${formatCount(peer.unconfirmed)} behind`;
  if (isDown(peer)) facts[0] = `down since ${formatClock(Date.now() - peer.silent_s * 1000)}`;
  if (peer.version && peer.version !== own.version) facts.push(peer.version);
  const skew = formatDuration(Math.abs(peer.skew_s));
  if (peer.skew_s > 1) facts.push(`clock ${skew} ahead`);
  if (peer.skew_s < -1) facts.push(`clock ${skew} behind`);
  return facts.join(", ");
}

function showNodes() {
  const lost = peers.filter(isDown);
  const nodes = [own, ...lost, ...peers.filter(peer => !isDown(peer))];
  setText(byId("cluster"), own.cluster);
  setChildren(byId("pills"), nodes.map(createPill));
  if (!byId("node-list").querySelector(":focus")) {
    byId("node-list").replaceChildren(...nodes.map(createNodeRow));
  }
  let summary = `${nodes.length}, all alive`;
  if (lost.length > 0) summary = `${nodes.length}, ${lost.length} down`;
  if (peers.length === 0) summary = "standalone";
  setText(byId("summary"), summary);
  setText(byId("about"), `${own.version} · up ${formatDuration(own.uptime_s)}${memory}`);
  byId("about").title = `node ${own.id}`;
}

function createPill(node) {
  const pill = create("li", {className: isDown(node) ? "down" : ""});
  pill.append(create("span", {className: "dot"}), linkNode(node));
  if (node === own) pill.append(create("small", {}, "this node"));
  return pill;
}

function createNodeRow(node) {
  const row = createPill(node);
  row.append(create("span", {className: "push"}, describeNode(node)));
  if (node !== own && isDown(node) && own.may_write && !isOffline) {
    row.append(createButton("Remove", () => askToForget(node)));
  }
  return row;
}

function showLimits() {
  const near = limits.filter(({size, limit}) => size > limit / 2);
  byId("limits").hidden = near.length === 0;
  byId("limit-list").replaceChildren(...near.map(createLimitRow));
}

function createLimitRow({name, size, limit, option}) {
  const percent = Math.round(100 * size / limit);
  const meter = create("meter", {max: 100, high: 80, optimum: 0, value: percent, ariaLabel: name});
  const row = create("li", {className: percent > 80 ? "alarm" : ""});
  row.append(create("span", {}, `${name} ${percent}%`), create("small", {}, option), meter);
  return row;
}

let problem = null; // {title, text}

// Return the most severe problem, or null.
function findProblem() {
  const lost = peers.filter(isDown);
  const full = limits.find(({size, limit}) => size >= limit);
  if (isOffline) {
    const silence = formatDuration((Date.now() - respondedAt) / 1000);
    const text = `This node has not responded for ${silence}. Showing the last known values.`;
    return {title: "unreachable", text};
  }
  if (own.data && !own.data.ok) {
    const text = "New increments are in memory only and would not survive a full cluster restart.";
    return {title: "not saved", text: `Cannot write the data file: ${own.data.error}. ${text}`};
  }
  if (readinessError) return {title: "not ready", text: describeReadiness()};
  if (lost.length > 0) return {title: `${lost.length} down`, text: describeDown(lost)};
  if (full) {
    const text = `This node has reached its limit of ${formatCount(full.limit)} ${full.name}.`;
    return {title: "limit reached", text: `${text} Raise it with ${full.option}.`};
  }
  return null;
}

function describeReadiness() {
  const text = readinessError.message[0].toUpperCase() + readinessError.message.slice(1);
  if (readinessError.type.endsWith("not-ready")) return `${text}. Counts may be incomplete.`;
  return `${text}.`;
}

function describeDown(lost) {
  const silence = formatDuration(Math.min(...lost.map(peer => peer.silent_s)));
  let names = new Intl.ListFormat("en").format(lost.map(nameNode));
  if (lost.length > 3) names = `${lost.length} nodes`;
  const text = `${names} ${lost.length === 1 ? "has" : "have"} been unreachable for ${silence}.`;
  if (lost.length === peers.length) {
    return `${text} This node has no live peers and may be partitioned. It keeps counting.`;
  }
  return `${text} Counting continues, and nodes catch up when they return.`;
}

function showProblem() {
  const before = problem?.title;
  problem = findProblem();
  placeProblem();
  if (problem) {
    const others = peers.filter(peer => !isDown(peer)).slice(0, 3);
    const links = others.flatMap(peer => [" Open ", linkNode(peer), "."]);
    // Announce each problem once, even though its duration keeps changing.
    byId("problem").ariaLive = problem.title === before ? "off" : "assertive";
    setChildren(byId("problem"), [problem.text, ...isOffline ? links : []]);
  }
  document.body.classList.toggle("stale", isOffline || readinessError !== null);
  showTitle();
}

// Show or hide the banner without moving the row under the pointer: if necessary, overlay the
// header or leave the banner's space blank.
function placeProblem() {
  const box = byId("problem");
  const isFloating = box.hidden || box.classList.contains("floating");
  const mayMoveRows = !isListFrozen();
  box.hidden = problem === null && (mayMoveRows || isFloating);
  box.classList.toggle("floating", !mayMoveRows && isFloating);
  box.classList.toggle("blank", problem === null);
}

function showTitle() {
  const cluster = own?.cluster ?? "Counter";
  const value = `${byId("value").textContent} ${selected || "total"}`;
  document.title = `${problem ? `! ${problem.title}` : value} · ${cluster}`;
  const color = problem ? "%23b45309" : "%230b6b52";
  const sign = problem ? "M8 3v6M8 11v2" : "M8 4v8M4 8h8";
  byId("icon").href = "data:image/svg+xml,"
    + "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'>"
    + `<rect width='16' height='16' rx='4' fill='${color}'/>`
    + `<path d='${sign}' stroke='white' stroke-width='2'/></svg>`;
}

function showSuccess() {
  respondedAt = Date.now();
  if (!isOffline) return;
  isOffline = false;
  showStatus();
}

function showFailure(error) {
  if (!(error instanceof RequestError)) throw error;
  if (error.status === 401) {
    askForToken();
  } else if (error.status === 400 && selected) {
    location.hash = ""; // the fragment is not a valid counter name
  } else if (own === null || (error.status > 0 && error.status < 500)) {
    showToast(error.message);
  } else {
    isOffline = true;
    showStatus();
  }
}
