// Takes, refreshes and releases a lock or a slot.
/** @import * as types from "./index.js" */
/** @import { Answer } from "./sidecar.js" */
import { TIMER_MAX_MS, checkCall, checkTime, refuse } from "./arguments.js";
import { Holding, LeaseLostError } from "./lease.js";
import { LockedError, Retries, ask, isFinal, messageOf } from "./sidecar.js";

const WAIT_MAX_MS = 60_000; // the sidecar's limit for one request
const QUORUM_TIMEOUT_MS = 15_000; // how much longer than its wait a request for a lock can take
const QUIET_WAIT_MS = 5000; // after which a wait is logged
const REFRESHES_PER_LEASE = 4;
const SHORTEST_REFRESH_MS = 50;

/** @type {typeof types.withLock} */
export function withLock(name, work, options) {
  return withGrant({ name }, work, options);
}

/** @type {typeof types.withSlot} */
export async function withSlot(name, limit, work, options) {
  // In JSON, these would be missing or null, which asks for a plain lock.
  if (!Number.isFinite(limit)) refuse("limit", limit, "a whole number");
  return await withGrant({ name, limit }, work, options);
}

/**
 * @template T
 * @param {{ name: string, limit?: number }} wanted
 * @param {(slot: types.Slot) => T} work
 * @param {types.LockOptions} options
 * @returns {Promise<Awaited<T>>}
 */
async function withGrant(wanted, work, options = {}) {
  checkCall(work, options, "waitMs");
  const { waitMs = Infinity, signal, logger = console } = options;
  checkTime("waitMs", waitMs);
  const explain = () => logger.info(`leaderlease: ${wanted.name}: still waiting; locks are not reentrant`);
  const timer = setTimeout(explain, QUIET_WAIT_MS);
  const grant = await acquire(wanted, waitMs, signal, logger).finally(() => clearTimeout(timer));
  const lock = new Lock(wanted.name, grant, signal, logger);
  /** @param {unknown} [cause] */
  function throwIfLost(cause) {
    const { reason } = lock.holding.signal;
    if (reason instanceof LeaseLostError)
      throw reason === cause ? reason : new LeaseLostError(reason.message, { cause });
    if (!lock.holding.remainingMs()) throw new LeaseLostError("the lease has ended before the work", { cause });
  }
  try {
    const result = await lock.holding.run(work, { slot: grant.slot }).catch((error) => {
      throwIfLost(error);
      throw error;
    });
    throwIfLost();
    return result;
  } finally {
    await lock.release();
  }
}

/**
 * @param {{ name: string }} wanted
 * @param {number} waitMs
 * @param {AbortSignal | undefined} signal
 * @param {types.Logger} logger
 */
async function acquire(wanted, waitMs, signal, logger) {
  const retries = new Retries(wanted.name, logger);
  const until = performance.now() + waitMs;
  for (;;) {
    const partMs = Math.ceil(Math.min(Math.max(0, until - performance.now()), WAIT_MAX_MS));
    try {
      const body = { ...wanted, wait: `${partMs}ms` };
      return await ask("/v1/locks", { body, timeoutMs: partMs + QUORUM_TIMEOUT_MS, signal });
    } catch (error) {
      if (signal?.aborted || isFinal(error) || performance.now() >= until) throw error;
      if (error instanceof LockedError) continue; // The sidecar has waited already.
      await retries.failed(error, signal, until - performance.now());
    }
  }
}

/** A lock, a slot or the run of a job. It is refreshed also after an abort, because the work may still write. */
export class Lock {
  #name;
  #id;
  #logger;
  #isRefreshed = true;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /**
   * @param {string} name
   * @param {Answer} grant
   * @param {AbortSignal | undefined} signal
   * @param {types.Logger} logger
   */
  constructor(name, grant, signal, logger) {
    this.#name = name;
    this.#id = grant.id;
    this.#logger = logger;
    this.holding = new Holding(grant.term, grant.since + grant.remaining_ms, signal);
    this.#planRefresh();
  }

  #planRefresh() {
    const leftMs = this.holding.remainingMs();
    if (!this.#isRefreshed || !leftMs) return;
    const delayMs = Math.min(Math.max(leftMs / REFRESHES_PER_LEASE, SHORTEST_REFRESH_MS), TIMER_MAX_MS);
    this.#timer = setTimeout(() => this.#refresh(), delayMs);
  }

  async #refresh() {
    try {
      const { since, remaining_ms } = await ask(`/v1/locks/${this.#id}/refresh`);
      this.holding.extend(since + remaining_ms);
    } catch (error) {
      if (isFinal(error)) return this.holding.lose(error.message);
    }
    this.#planRefresh();
  }

  stopRefreshing() {
    this.#isRefreshed = false;
    clearTimeout(this.#timer);
  }

  async release() {
    this.stopRefreshing();
    this.holding.end();
    await ask(`/v1/locks/${this.#id}/release`).catch((error) => {
      if (isFinal(error)) return;
      this.#logger.warn(`leaderlease: ${this.#name}: the lock was not released, and will expire: ${messageOf(error)}`);
    });
  }
}
