// Cluster status, limits and the problem banner.

let localNode = null; // this node's entry in GET /peers
let peers = [];
let readinessError = null; // the /readyz error while the node is joining or shutting down
let limits = []; // {name, size, limit, option}
let memoryText = "";
let isOffline = false; // the last request failed
let lastResponseAt = Date.now();

// Load the member list and the selected counter's value.
async function loadStatus() {
  const requested = selectedName;
  const query = requested ? `?count=${encodeURIComponent(requested)}` : "";
  const response = await request(`peers${query}`);
  const hasRestarted = localNode?.id !== response.self.id;
  if (hasRestarted) setDue(loadReadiness, IMMEDIATELY);
  localNode = response.self;
  peers = response.peers;
  peers.sort((one, other) => one.address < other.address ? -1 : 1);
  showStatus();
  if (!requested || requested !== selectedName) return;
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
  if (bytes) memoryText = ` · ${Math.round(bytes / 1e6)} MB`;
  limits = [];
  for (const [metric, limit] of Object.entries(metrics)) {
    const [, resource] = /^counter_(.*)_limit$/.exec(metric) ?? [];
    if (!resource) continue;
    const name = resource.replaceAll("_", " ");
    const option = `--max-${resource.replaceAll("_", "-")}`;
    limits.push({name, size: metrics[`counter_${resource}`], limit, option});
  }
  showLimits();
}

function showStatus() {
  showNodes();
  showProblem();
  showPermissions();
}

const isDown = node => node === localNode ? isOffline : node.state === "lost";
const getPort = node => (node.address ?? "").split(":").at(-1);

// Return a node's display name, omitting the port if all nodes share it.
function formatNodeName(node) {
  const hasSamePort = peers.length > 0 && peers.every(peer => getPort(peer) === getPort(localNode));
  if (!node.address) return "this node";
  return hasSamePort ? node.address.replace(/:\d+$/, "") : node.address;
}

// Link to a node's dashboard, unless a proxy is involved: the browser may then be unable to reach
// nodes directly.
function createNodeLink(node) {
  const port = location.port || {"http:": "80", "https:": "443"}[location.protocol];
  if (node === localNode || getPort(localNode) !== port) return formatNodeName(node);
  const href = `${location.protocol}//${node.address}/${location.hash}`;
  return create("a", {href}, formatNodeName(node));
}

function describeNode(node) {
  if (node !== localNode) return describePeer(node);
  if (isOffline) return "unreachable";
  const {data} = localNode;
  if (!data) return "in memory only";
  if (!data.ok) return "not saved";
  return data.lag_s > 1 ? `${formatCount(data.lag_increments)} unsaved` : "saved";
}

function describePeer(peer) {
  let state = "in sync";
  if (isDown(peer)) state = `down since ${formatClock(Date.now() - peer.silent_s * 1000)}`;
  else if (peer.unconfirmed > 0) state = `${formatCount(peer.unconfirmed)} behind`;
  const facts = [state];
  if (peer.version && peer.version !== localNode.version) facts.push(peer.version);
  const skew = formatDuration(Math.abs(peer.skew_s));
  if (peer.skew_s > 1) facts.push(`clock ${skew} ahead`);
  if (peer.skew_s < -1) facts.push(`clock ${skew} behind`);
  return facts.join(", ");
}

function showNodes() {
  const down = peers.filter(isDown);
  const nodes = [localNode, ...down, ...peers.filter(peer => !isDown(peer))];
  setText(byId("cluster"), localNode.cluster);
  setChildren(byId("pills"), nodes.map(createPill));
  if (!byId("node-list").querySelector(":focus")) {
    byId("node-list").replaceChildren(...nodes.map(createNodeRow));
  }
  let summary = `${nodes.length}, all alive`;
  if (down.length > 0) summary = `${down.length} of ${nodes.length} down`;
  if (peers.length === 0) summary = "standalone";
  setText(byId("summary"), summary);
  const uptime = formatDuration(localNode.uptime_s);
  setText(byId("about"), `${localNode.version} · up ${uptime}${memoryText}`);
  byId("about").title = `node ${localNode.id}`;
}

function createPill(node) {
  const pill = create("li", {className: isDown(node) ? "down" : ""});
  pill.append(create("span", {className: "dot"}), createNodeLink(node));
  if (node === localNode) pill.append(create("small", {}, "this node"));
  return pill;
}

function createNodeRow(node) {
  const row = createPill(node);
  row.append(create("span", {className: "push"}, describeNode(node)));
  if (node !== localNode && isDown(node) && !isOffline) {
    row.append(createButton("Remove", () => askToForget(node)));
  }
  return row;
}

function showLimits() {
  const halfFull = limits.filter(({size, limit}) => size > limit / 2);
  byId("limits").hidden = halfFull.length === 0;
  byId("limit-list").replaceChildren(...halfFull.map(createLimitRow));
}

function createLimitRow({name, size, limit, option}) {
  const percent = Math.round(100 * size / limit);
  const meter = create("meter", {max: 100, high: 80, optimum: 0, value: percent, ariaLabel: name});
  const row = create("li", {className: percent > 80 ? "alarm" : ""});
  row.append(create("span", {}, `${name} ${percent}%`), create("small", {}, option), meter);
  return row;
}

let shownProblem = null; // {title, text}

// Return the most severe problem, or null.
function findProblem() {
  const down = peers.filter(isDown);
  const full = limits.find(({size, limit}) => size >= limit);
  if (isOffline) {
    const silence = formatDuration((Date.now() - lastResponseAt) / 1000);
    const text = `This node has not responded for ${silence}. Showing the last known values.`;
    return {title: "unreachable", text};
  }
  if (localNode.data && !localNode.data.ok) {
    const text = "New increments are in memory only and would not survive a full cluster restart.";
    const cause = `Cannot write the data file: ${localNode.data.error}.`;
    return {title: "not saved", text: `${cause} ${text}`};
  }
  if (readinessError) return {title: "not ready", text: describeReadiness()};
  if (down.length > 0) return {title: `${down.length} down`, text: describeDownPeers(down)};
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

function describeDownPeers(down) {
  const silence = formatDuration(Math.min(...down.map(peer => peer.silent_s)));
  let names = new Intl.ListFormat("en").format(down.map(formatNodeName));
  if (down.length > 3) names = `${down.length} nodes`;
  const text = `${names} ${down.length === 1 ? "has" : "have"} been unreachable for ${silence}.`;
  if (down.length === peers.length) {
    return `${text} This node has no live peers and may be partitioned. It keeps counting.`;
  }
  return `${text} Counting continues, and nodes catch up when they return.`;
}

function showProblem() {
  const oldTitle = shownProblem?.title;
  shownProblem = findProblem();
  placeBanner();
  if (shownProblem) {
    const livePeers = peers.filter(peer => !isDown(peer)).slice(0, 3);
    const links = livePeers.flatMap(peer => [" Open ", createNodeLink(peer), "."]);
    // Announce each problem once, even though its duration keeps changing.
    byId("problem").ariaLive = shownProblem.title === oldTitle ? "off" : "assertive";
    setChildren(byId("problem"), [shownProblem.text, ...isOffline ? links : []]);
  }
  document.body.classList.toggle("stale", isOffline || readinessError !== null);
  showTitle();
}

// Show or hide the banner without moving the row under the pointer: if necessary, overlay the
// header or leave the banner's space blank.
function placeBanner() {
  const banner = byId("problem");
  const isFloating = banner.hidden || banner.classList.contains("floating");
  const mayMoveRows = !isListFrozen();
  banner.hidden = shownProblem === null && (mayMoveRows || isFloating);
  banner.classList.toggle("floating", !mayMoveRows && isFloating);
  banner.classList.toggle("blank", shownProblem === null);
}

function showTitle() {
  const cluster = localNode?.cluster ?? "Counter";
  const value = `${byId("value").textContent} ${selectedName || "total"}`;
  document.title = `${shownProblem ? `! ${shownProblem.title}` : value} · ${cluster}`;
  const color = shownProblem ? "%23b45309" : "%230b6b52";
  const glyph = shownProblem ? "M8 3v6M8 11v2" : "M8 4v8M4 8h8";
  byId("icon").href = "data:image/svg+xml,"
    + "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'>"
    + `<rect width='16' height='16' rx='4' fill='${color}'/>`
    + `<path d='${glyph}' stroke='white' stroke-width='2'/></svg>`;
}

function handleSuccess() {
  lastResponseAt = Date.now();
  if (isOffline) setOffline(false);
}

function setOffline(value) {
  isOffline = value;
  showStatus();
  showRows(); // the +1 buttons are hidden while offline
}

function handleFailure(error) {
  if (!(error instanceof RequestError)) throw error;
  if (error.status === 401) {
    askForToken();
  } else if (error.status === 400 && selectedName) {
    location.hash = ""; // the fragment is not a valid counter name
  } else if (localNode === null || (error.status !== NO_RESPONSE && error.status < 500)) {
    showToast(error.message);
  } else {
    setOffline(true);
  }
}
