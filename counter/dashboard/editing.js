// Controls that change counters or remove peers.

let isEditing = false; // editing is opt-in, per tab

function showPermissions() {
  const mayWrite = true;
  isEditing &&= mayWrite;
  byId("read-only").hidden = localNode === null || mayWrite;
  byId("edit").hidden = !mayWrite;
  byId("edit").disabled = isOffline;
  byId("edit").ariaPressed = String(isEditing);
  byId("writing").hidden = !isEditing || !selectedName || isOffline;
  byId("set").hidden = chartRange.series !== undefined; // windowed counters cannot be reset
}

function toggleEditing() {
  isEditing = !isEditing;
  showPermissions();
  showRows();
}

// Send a write, retrying under one idempotency key until the outcome is known.
async function sendWrite(path) {
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const options = {method: "POST", headers: {"Idempotency-Key": key}};
  for (let waitMs = 1000; ; waitMs = Math.min(2 * waitMs, 8000)) {
    try {
      return await request(path, options);
    } catch (error) {
      const isOutcomeUnknown = [NO_RESPONSE, 500, 502, 504].includes(error.status);
      if (!isOutcomeUnknown) throw error;
    }
    showToast("No response yet. Retrying…");
    await new Promise(resolve => setTimeout(resolve, waitMs));
  }
}

async function increment(name, amount) {
  try {
    const {count} = await sendWrite(`increment/${encodeName(name)}?amount=${amount}`);
    showNewValue(name, count);
    const undo = createButton("Undo", () => increment(name, -amount));
    showToast(`${name} ${formatAmount(amount)}`, undo);
  } catch (error) {
    showToast(`${name} was not changed: ${error.message}`);
  }
}

function showNewValue(name, count) {
  counterValues.set(name, count);
  if (name === selectedName) selectedValue = count;
  showCounters();
  showSelection();
  runNow(loadWindows);
}

// Return the integer in a field, or null.
function readInteger(input) {
  const text = input.value.trim();
  return /^[+-]?\d{1,16}$/.test(text) ? Number(text) : null;
}

function addAmount() {
  const amount = readInteger(byId("amount"));
  if (amount) increment(chartRange.series?.name ?? selectedName, amount);
  else showToast("Enter a non-zero integer.");
}

function showAmount() {
  const amount = readInteger(byId("amount"));
  setText(byId("add"), amount ? formatAmount(amount) : "Add");
}

let confirmedAction = null;

// Ask for confirmation before an irreversible action.
function askToConfirm(text, label, action, {needsNumber = false} = {}) {
  setText(byId("question-text"), text);
  setText(byId("confirm"), label);
  byId("new-value").hidden = !needsNumber;
  byId("new-value").value = "0";
  confirmedAction = action;
  byId("question").showModal();
}

async function runConfirmedAction() {
  byId("question").close();
  try {
    await confirmedAction();
  } catch (error) {
    showToast(error.message);
  }
}

function askToSet() {
  const name = selectedName;
  const value = formatCount(getHeadlineValue());
  const text = `${name} is currently ${value}. Setting it cannot be undone.`;
  askToConfirm(text, "Set", async () => {
    const number = readInteger(byId("new-value"));
    if (number === null) return showToast("Enter an integer.");
    const {count} = await sendWrite(`reset/${encodeName(name)}?to=${number}`);
    showNewValue(name, count);
    showToast(`${name} set to ${formatCount(count)}`);
  }, {needsNumber: true});
}

function askToForget(peer) {
  const text = `Remove ${peer.address} from the cluster? Only do this if it will not come back.`;
  askToConfirm(text, "Remove", async () => {
    await request(`peers/${encodeURIComponent(peer.id)}/forget`, {method: "POST"});
    runNow(loadStatus);
  });
}

const TOAST_MS = 10000;
let toastTimer = 0;

function showToast(text, ...buttons) {
  byId("toast").replaceChildren(text, ...buttons);
  byId("toast").hidden = false;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => { byId("toast").hidden = true; }, TOAST_MS);
}
