// Runs a scheduled job. The sidecar decides about its ticks.
/** @import * as types from "./index.js" */
/** @import { Answer } from "./sidecar.js" */
import { inspect } from "node:util";
import { TIMER_MAX_MS, checkCall, checkTime } from "./arguments.js";
import { Lock } from "./locks.js";
import { Retries, ask, isFinal, messageOf, sleep } from "./sidecar.js";

const GRACE_MS = 20_000;
const TURN_TIMEOUT_MS = 60_000;
const RESULT_TIMEOUT_MS = 30_000; // for all attempts to record a result
const CLOCK_PERIOD_MS = 5000; // how often a sleeping job looks whether the wall clock was set

/**
 * @typedef {{ name: string, work: (run: types.Run) => unknown, timeoutMs: number, logger: types.Logger,
 *   signal: AbortSignal | undefined }} Job
 */

/** @type {typeof types.every} */
export async function every(schedule, name, work, options = {}) {
  const { timezone, timeoutMs = 0, maxDelayMs, atMostOnce, graceMs = GRACE_MS, signal, logger = console } = options;
  checkCall(work, options, "timezone", "timeoutMs", "maxDelayMs", "atMostOnce", "graceMs");
  checkTime("timeoutMs", timeoutMs, TIMER_MAX_MS);
  checkTime("graceMs", graceMs, TIMER_MAX_MS);
  const maxDelay = maxDelayMs === undefined ? undefined : `${maxDelayMs}ms`;
  const wanted = { name, schedule, timezone, max_delay: maxDelay, at_most_once: atMostOnce };

  const running = new AbortController();
  const beginGrace = () => sleep(graceMs, running.signal).then(() => running.abort(signal?.reason));
  signal?.addEventListener("abort", beginGrace);
  const asking = atMostOnce ? running.signal : signal; // An abandoned request can use up the only start.
  const retries = new Retries(name, logger);
  try {
    for (const added = performance.now(); !signal?.aborted;) {
      let turn;
      try {
        const body = { ...wanted, age_ms: performance.now() - added };
        turn = await ask("/v1/jobs/next", { body, timeoutMs: TURN_TIMEOUT_MS, signal: asking });
      } catch (error) {
        if (isFinal(error) && error.status !== 403) throw error; // The set may yet be declared or resumed.
        await retries.failed(error, signal);
        continue;
      }
      retries.succeeded();
      if (turn.id) await run({ name, work, timeoutMs, logger, signal }, turn, running.signal);
      else await sleepByWallClock(turn.sleep_ms, signal);
    }
  } finally {
    signal?.removeEventListener("abort", beginGrace);
    running.abort();
  }
}

/**
 * @param {Job} job
 * @param {Answer} turn
 * @param {AbortSignal} signal
 */
async function run(job, turn, signal) {
  const lock = new Lock(job.name, turn, signal, job.logger);
  const { holding } = lock;
  const tick = new Date(turn.tick * 1000);
  const title = `leaderlease: ${job.name}: the run of ${tick.toISOString()}`;
  const late = new DOMException(`its timeout of ${job.timeoutMs} ms has passed`, "TimeoutError");
  /** @type {PromiseWithResolvers<string>} */
  const { promise: failure, resolve: end } = Promise.withResolvers();
  function timeOut() {
    holding.abort(late);
    end(late.message);
  }
  const timer = job.timeoutMs ? setTimeout(timeOut, job.timeoutMs) : undefined;
  const working = holding.run(job.work, { tick, attempt: turn.attempt }).then(
    () => end(""),
    (error) => end(inspect(error)),
  );
  try {
    const why = await failure;
    clearTimeout(timer);
    // Work that resolves after an abort may have ended early, and a shutdown may have caused a failure.
    const { aborted, reason } = holding.signal;
    if (aborted ? reason !== late : why && job.signal?.aborted) {
      job.logger.warn(`${title} was interrupted: ${aborted ? messageOf(reason) : why}`);
      return;
    }
    if (why) job.logger.error(`${title} has failed: ${why}`);
    await record(job, turn, why ? "failed" : "succeeded").catch((error) => {
      job.logger.warn(`${title}: the result was not recorded: ${messageOf(error)}`);
    });
  } finally {
    lock.stopRefreshing(); // Otherwise work that hangs after its timeout would keep the next ticks from all replicas.
    await working;
    await lock.release();
  }
}

/**
 * @param {Job} job
 * @param {Answer} turn
 * @param {string} result
 */
async function record({ name, logger }, { tick, id }, result) {
  const retries = new Retries(name, logger);
  const signal = AbortSignal.timeout(RESULT_TIMEOUT_MS);
  for (;;) {
    try {
      return await ask("/v1/jobs/finish", { body: { name, tick, id, result }, timeoutMs: RESULT_TIMEOUT_MS, signal });
    } catch (error) {
      if (isFinal(error) || signal.aborted) throw error;
      await retries.failed(error, signal);
    }
  }
}

/**
 * Ends early if the wall clock is set, because ticks are times of that clock.
 * @param {number} lengthMs
 * @param {AbortSignal | undefined} signal
 */
async function sleepByWallClock(lengthMs, signal) {
  const began = Date.now();
  for (let passedMs = 0; passedMs >= 0 && passedMs < lengthMs && !signal?.aborted; passedMs = Date.now() - began) {
    await sleep(Math.min(lengthMs - passedMs, CLOCK_PERIOD_MS), signal);
  }
}
