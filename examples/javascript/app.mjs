// Works only while its sidecar leads, by the three rules of docs/sidecar.md.
// With Node.js 26 or later: node app.mjs
import { setTimeout as sleep } from "node:timers/promises";

const SIDECAR = process.env.LEADERLEASE_URL || "http://127.0.0.1:4040";
const ACTION_MAX_MS = 300; // an action is cancelled after this time
const MARGIN_MS = 100; // for the cancellation to take effect
const PAUSE_MS = 200;

// One action of your application. Pass signal to each call, and send term with each write.
async function work(term, signal) {
  await sleep(100, null, { signal });
  console.log(`worked with term ${term}`);
}

async function ask(method, path) {
  // The timeout includes reading the body.
  const response = await fetch(SIDECAR + path, { method, signal: AbortSignal.timeout(1000) });
  return response.json();
}

async function step(isLast) {
  const askedAt = performance.now(); // monotonic; remaining_ms counts from before the request
  const answer = await ask("GET", "/");
  if (isLast || answer.state === "stepping_down") {
    // No action is running, so the next leader can begin at once.
    await ask("POST", `/v1/leases/${answer.lease}/release?term=${answer.term}`);
    return;
  }
  const signal = AbortSignal.timeout(ACTION_MAX_MS);
  const neededMs = performance.now() - askedAt + ACTION_MAX_MS + MARGIN_MS;
  const isPermanent = answer.remaining_ms === null;
  if (answer.is_leader && (isPermanent || neededMs < answer.remaining_ms)) {
    await work(answer.token, signal);
  }
}

let isStopping = false;
process.on("SIGTERM", () => (isStopping = true));
process.on("SIGINT", () => (isStopping = true));
for (let isLast = false; !isLast; ) {
  await sleep(PAUSE_MS);
  isLast = isStopping;
  await step(isLast).catch((error) => console.log(`standing by: ${error.message}`));
}
