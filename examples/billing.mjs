// Records usage and manages prepaid credit from Node 18 or later, without dependencies.
//
//   import { addCredit, pay, recordUsage } from "./billing.mjs";
//
//   await addCredit({ id: "payment-1", customer: "acme", amount: 500, time: paidAt });
//   const job = { id: "job-1", customer: "acme", time: orderedAt };
//   if (await pay({ ...job, cost: 30, monthlyQuota: 100 })) {
//     await recordUsage({ ...job, model: "large", amount: 1200 });
//   }
//
// `time` is the Date of the event itself. A call counts once, however often you repeat it within
// four days of that time. So let your queue retry after any error, except for a Refused.
//
// The nodes need --data. The counters and keys are those of the Python client's
// Meter(counters, "tokens", dimensions=["model"]), which can therefore write the invoices.

import assert from "node:assert";
import { createHash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

const METER = "tokens";
const KEY_TTL_S = 4 * 24 * 3600;
const MAX_ATTEMPTS = 10;
const ATTEMPT_TIMEOUT_S = 2;

const { COUNTER_SERVERS = "localhost:8080", COUNTER_TOKEN } = process.env;
const servers = COUNTER_SERVERS.split(",").map(url => (url.includes("://") ? url : `http://${url}`));
const acks = Math.min(2, servers.length); // Make this 2 if your only address is that of a proxy.
let currentServer = 0;

/** The nodes have rejected a write. A retry cannot help, and the message says why. */
export class Refused extends Error {}

/** Counts an event's usage in the month in which the event happened. */
export async function recordUsage({ id, customer, model, amount, time }) {
  assert(Number.isSafeInteger(amount), "the amount must be an integer");
  const name = encodeSegment(customer);
  const batch = {
    [`${METER}/${name}/${encodeSegment(model)}@1mo`]: amount,
    [`meters/${name}/${METER}@1mo`]: amount,
    [`credit/${name}/balance`]: 0, // Meter sends this entry, and a retry must have the same ones.
  };
  const query = { at: time.toISOString() };
  await write(batch, { key: createKey(METER, name, id), time, query });
}

/** Adds a payment or a refund to a customer's credit. */
export async function addCredit({ id, customer, amount, time }) {
  const name = encodeSegment(customer);
  const batch = { [`credit/${name}/balance`]: amount };
  await write(batch, { key: createKey("credit", name, id), time, query: { strict: true } });
}

/** Pays for a job, and returns "quota" or "credit". Returns null if neither covers the cost. */
export async function pay({ id, customer, cost, monthlyQuota = 0, time }) {
  assert(cost > 0, "the cost must be positive");
  const name = encodeSegment(customer);
  const fromQuota = { [`credit/${name}/quota@1mo`]: { amount: cost, max: monthlyQuota } };
  const fromCredit = { [`credit/${name}/balance`]: { amount: -cost, min: 0 } };

  // Both writes have the same key, so only one of them can ever count. A 409 means that the cost
  // does not fit. A 422 means that an earlier call has used the key to pay from the credit.
  const options = { key: createKey(`credit:${METER}`, name, id), time, query: { strict: true } };
  if (await write(fromQuota, options, [409, 422])) return "quota";
  if (await write(fromCredit, options, [409])) return "credit";
  return null;
}

/** Applies a batch once. Returns true if it has counted, and false for an expected rejection. */
async function write(batch, { key, time, query }, expectedRejections = []) {
  const timeout = ATTEMPT_TIMEOUT_S / 2; // The node must stop waiting for its peers before we do.
  const path = `/increments?${new URLSearchParams({ ...query, acks, durable: true, timeout })}`;
  const headers = {
    "Idempotency-Key": key,
    "Idempotency-Time": time.getTime() / 1000,
    "Idempotency-TTL": KEY_TTL_S,
  };
  if (COUNTER_TOKEN) headers.Authorization = `Bearer ${COUNTER_TOKEN}`;

  const { status, text } = await postWithFailover(path, headers, JSON.stringify(batch));
  if (status === 200) return true;
  if (expectedRejections.includes(status)) return false;
  throw new Refused(text);
}

/** Tries one node after another, and returns the first response that a retry would not change. */
async function postWithFailover(path, headers, body) {
  let failure;
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const server = currentServer;
    try {
      const signal = AbortSignal.timeout(ATTEMPT_TIMEOUT_S * 1000);
      const response = await fetch(servers[server] + path, { method: "POST", headers, body, signal });
      const text = await response.text();
      if (!needsRetry(response.status)) return { status: response.status, text };
      failure = text;
    } catch (error) {
      failure = error;
    }
    currentServer = (server + 1) % servers.length;
    await sleep(Math.random() * 10 * 2 ** attempt);
  }
  throw new Error("no node has confirmed the write, but it may have counted", { cause: failure });
}

function needsRetry(status) {
  return status === 202 || status === 408 || (status >= 500 && status !== 507);
}

function createKey(root, name, id) {
  assert(id, "every event needs an id");
  return createHash("sha256").update(`${root}/${name}/${id}`).digest("hex");
}

/** Turns any text into one segment of a counter name. encodeURIComponent() would encode too much. */
export function encodeSegment(text) {
  const escaped = text.replace(/[%@\p{Cc}\u2028\u2029]/gu, encodeURIComponent);
  const escapeDots = part => (part === "." || part === ".." ? "%2E".repeat(part.length) : part);
  return escaped.split("/").map(escapeDots).join("%2F");
}
