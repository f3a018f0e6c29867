// The driver of the conformance suite for Node.js. See ../../README.md.
import { existsSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import * as leaderlease from "leaderlease";

const POLL_MS = 20;
const scenario = JSON.parse(process.argv[2]);
const failure = new Error("the scenario's failure");
const shutdown = new AbortController();
process.once("SIGTERM", () => shutdown.abort());

const nowMs = () => performance.timeOrigin + performance.now();
const emit = (event, content) => writeSync(1, `${JSON.stringify({ event, at_ms: nowMs(), ...content })}\n`);
const log = (level) => (text) => emit("log", { level, text });
const options = { signal: shutdown.signal, logger: { info: log("info"), warn: log("warn"), error: log("error") } };

async function work(lease) {
  const { term, shard = 0, shardCount, slot, tick, attempt, signal, check } = lease;
  emit("start", { term, shard, count: shardCount, slot, tick: tick && tick / 1000, attempt });
  try {
    if (scenario.need_ms !== undefined) checkUntilItFails(check);
    if (scenario.inner) await leaderlease.withLock(scenario.inner, wait, { ...options, signal }).catch(() => {});
    await wait(lease);
  } finally {
    emit("end", { term, shard });
  }
}

async function wait({ term, shard = 0, signal, remainingMs }) {
  for (let isCancelled = false; !existsSync(scenario.gate);) {
    if (signal.aborted && !isCancelled) {
      isCancelled = true;
      emit("cancelled", { term, shard, left_ms: remainingMs() });
      if (!scenario.ignores) return;
    }
    await sleep(POLL_MS, null, isCancelled ? {} : { signal }).catch(() => {});
  }
  if (scenario.fails) throw failure;
}

function checkUntilItFails(check) {
  let passedAtMs = 0;
  try {
    for (let atMs = nowMs(); ; atMs = nowMs()) {
      check(scenario.need_ms);
      passedAtMs = atMs;
    }
  } catch {
    emit("checked", { passed_at_ms: passedAtMs });
  }
}

const { name, limit, schedule, timezone, wait_ms: waitMs } = scenario;
const job = { timezone, timeoutMs: scenario.timeout_ms, graceMs: scenario.grace_ms, atMostOnce: scenario.at_most_once };
const calls = {
  leader: () => leaderlease.whileLeader(work, { ...options, lease: name }),
  shards: () => leaderlease.eachShard(name, work, options),
  lock: () => leaderlease.withLock(name, work, { ...options, waitMs }),
  slot: () => leaderlease.withSlot(name, limit, work, { ...options, waitMs }),
  job: () => leaderlease.every(schedule, name, work, { ...options, ...job }),
  who: async () => (await leaderlease.leader({ lease: name })) ?? "",
  hash: () => scenario.keys.map((key) => leaderlease.shardOf(key, scenario.count)),
};

function kind(error) {
  if (error instanceof leaderlease.LeaseLostError) return "lost";
  if (error instanceof leaderlease.LockedError) return "locked";
  if (error instanceof leaderlease.SidecarError) return "refused";
  if (error === failure) return "failed";
  return error.name === "AbortError" ? "cancelled" : "other";
}

try {
  emit("returned", { value: await calls[scenario.use]() });
} catch (error) {
  emit("returned", { error: kind(error), text: error.message });
}
