// Works under a lock by key, by the rules of docs/locks.md.
// With Node.js 26 or later: node lock.mjs jobs/ann@example.org 10
import { setTimeout as sleep } from "node:timers/promises";

const SIDECAR = process.env.LEADERLEASE_URL || "http://127.0.0.1:4040";
const MARGIN_MS = 100; // for a cancellation to take effect

async function post(path, content = {}) {
  const signal = AbortSignal.timeout(40_000); // the wait, and 10 s
  const response = await fetch(`${SIDECAR}/v1/locks${path}`, { method: "POST", body: JSON.stringify(content), signal });
  const answer = await response.json();
  if (!response.ok) throw new Error(answer.error);
  return answer;
}

// Calls step until it returns true. Each step is cancelled before the lock can end, so keep it short.
async function withLock(name, step) {
  const { id, term } = await post("", { name, wait: "30s" });
  try {
    for (let isDone = false; !isDone; ) {
      const askedAt = performance.now(); // monotonic; remaining_ms counts from before the request
      const { remaining_ms } = await post(`/${id}/refresh`);
      const leftMs = Math.floor(askedAt + remaining_ms - MARGIN_MS - performance.now());
      if (leftMs <= 0) throw new Error("the lock was not refreshed in time");
      isDone = await step(term, AbortSignal.timeout(leftMs));
    }
  } finally {
    await post(`/${id}/release`).catch(() => {}); // without a release, the lock expires
  }
}

// Your work. Pass signal to each call, and send term with each write.
let steps = Number(process.argv[3]);
await withLock(process.argv[2], async (term, signal) => {
  await sleep(100, null, { signal });
  console.log(`worked with term ${term}`);
  return --steps <= 0;
});
