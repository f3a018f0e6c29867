// Follows the terms of a lease, or of a set of shards. A single lease is shard 0.
/** @import * as types from "./index.js" */
/** @import { Answer } from "./sidecar.js" */
import { randomUUID } from "node:crypto";
import { inspect } from "node:util";
import { crc32 } from "node:zlib";
import { checkCall, refuse } from "./arguments.js";
import { Holding, LeaseLostError } from "./lease.js";
import { ANSWER_TIMEOUT_MS, Retries, ask, isFinal, messageOf, releases } from "./sidecar.js";

/** Keeps the pause after a failure well below the duration of a lease. */
const LONGEST_PAUSE_MS = 1000;
const SHARDS_MAX = 256;

/** @type {typeof types.whileLeader} */
export async function whileLeader(work, options = {}) {
  checkCall(work, options, "lease");
  const { lease = "", signal, logger = console } = options;
  await new Follower(work, logger).follow({ lease }, lease || "leader", signal);
}

/** @type {typeof types.eachShard} */
export async function eachShard(name, work, options = {}) {
  if (typeof name !== "string") refuse("name", name, "the name of a set of shards");
  checkCall(work, options);
  const { signal, logger = console } = options;
  await new Follower(work, logger).follow({ shards: name }, name, signal);
}

/** @type {typeof types.shardOf} */
export function shardOf(key, count) {
  if (typeof key !== "string") refuse("key", key, "a string");
  if (!Number.isInteger(count) || count < 1 || count > SHARDS_MAX) refuse("count", count, `from 1 to ${SHARDS_MAX}`);
  return Math.floor((crc32(key) * count) / 2 ** 32);
}

/** @type {typeof types.leader} */
export async function leader({ lease, signal } = {}) {
  const { name } = await ask(lease ? `/?${new URLSearchParams({ lease })}` : "/", { method: "GET", signal });
  return name || null;
}

/** Runs the work of one call. */
class Follower {
  #caller = randomUUID();
  #stopping = new AbortController();
  /** @type {Map<number, number>} The latest term that was listed for each shard. */
  #seen = new Map();
  /** @type {Map<number, Holding>} */
  #working = new Map();
  /** @type {Set<string>} */
  #releasing = new Set();
  /** @type {PromiseWithResolvers<void>} */
  #idle = Promise.withResolvers();
  #steppedDown = new LeaseLostError("the lease has ended: the sidecar has stepped down, or has lost it");
  /** @type {unknown[]} */
  #failure = [];
  #work;
  #logger;

  /**
   * @param {(shard: types.Shard) => PromiseLike<unknown>} work
   * @param {types.Logger} logger
   */
  constructor(work, logger) {
    this.#work = (/** @type {types.Shard} */ shard) => {
      const result = work(shard);
      // A function that only starts a timer would leave it running after the release.
      if (typeof result?.then !== "function")
        refuse("result of work", result, "a promise that lasts as long as the work");
      return result;
    };
    this.#logger = logger;
  }

  /**
   * @param {object} wanted
   * @param {string} name
   * @param {AbortSignal | undefined} signal
   */
  async follow(wanted, name, signal) {
    if (signal?.aborted) return;
    const stop = () => this.#finish();
    signal?.addEventListener("abort", stop);
    const asking = new AbortController(); // Work that is slow to stop still needs its deadlines.
    this.#ask(wanted, name, asking.signal).catch((error) => this.#finish(error));
    await this.#idle.promise;
    asking.abort();
    signal?.removeEventListener("abort", stop);
    if (!signal?.aborted) {
      const why = this.#failure.length ? messageOf(this.#failure[0]) : "its work has resolved";
      this.#logger.warn(`leaderlease: ${name}: the call has ended, and competes no more: ${why}`);
    }
    if (this.#failure.length) throw this.#failure[0];
  }

  /**
   * Sends one request after the other. The sidecar holds each until the terms change, or need new deadlines.
   * @param {object} wanted
   * @param {string} name
   * @param {AbortSignal} signal
   */
  async #ask(wanted, name, signal) {
    const retries = new Retries(name, this.#logger);
    const explained = new Set();
    for (let waitMs = 0; !signal.aborted;) {
      let listed;
      try {
        const body = { ...wanted, caller: this.#caller, wait_ms: waitMs };
        listed = await ask("/v1/terms", { body, timeoutMs: waitMs + ANSWER_TIMEOUT_MS, signal });
      } catch (error) {
        if (isFinal(error)) throw error;
        await retries.failed(error, signal, LONGEST_PAUSE_MS);
        waitMs = 0;
        continue;
      }
      this.#apply(listed);
      retries.succeeded();
      waitMs = listed.wait_ms;
      if (!listed.reason) explained.clear();
      else if (!explained.has(listed.cause) && !this.#stopping.signal.aborted) {
        explained.add(listed.cause);
        this.#logger.info(`leaderlease: ${listed.lease}: standing by: ${listed.reason}`);
      }
    }
  }

  /** @param {Answer} listed */
  #apply({ lease: name, count, terms, since }) {
    const extended = new Set();
    for (const { shard, term, remaining_ms } of terms) {
      // Work begins only when its term is first listed. Later, a release of that term may still be on its way.
      const isNew = this.#seen.get(shard) !== term;
      this.#seen.set(shard, term);
      const holding = this.#working.get(shard);
      if (holding?.term === term) {
        if (!remaining_ms) continue;
        holding.extend(since + remaining_ms);
        extended.add(shard);
      } else if (!holding && isNew && remaining_ms && !this.#stopping.signal.aborted) {
        extended.add(shard);
        void this.#run(name, shard, count, new Holding(term, since + remaining_ms, undefined));
      } else {
        if (holding && isNew) {
          const earlier = title(name, shard, count, holding.term);
          this.#logger.warn(`${earlier}: passing on term ${term}, because this work has not ended`);
        }
        void this.#release(name, shard, term);
      }
    }
    for (const [shard, holding] of this.#working) if (!extended.has(shard)) holding.abort(this.#steppedDown);
  }

  /**
   * @param {string} name
   * @param {number} shard
   * @param {number} shardCount
   * @param {Holding} holding
   */
  async #run(name, shard, shardCount, holding) {
    this.#working.set(shard, holding);
    const failure = await holding.run(this.#work, { shard, shardCount }).then(
      () => [],
      (error) => [error],
    );
    const hasEndedByItself = holding.lasts(0);
    const { reason } = holding.signal;
    holding.end();
    this.#working.delete(shard);
    void this.#release(name, shard, holding.term);
    if (hasEndedByItself) return this.#finish(...failure);
    const prefix = title(name, shard, shardCount, holding.term);
    if (failure.some((error) => error !== reason && error?.name !== "AbortError")) {
      this.#logger.warn(`${prefix}: the work has failed after its abort: ${inspect(failure[0])}`);
    } else if (reason instanceof LeaseLostError && reason !== this.#steppedDown) {
      this.#logger.warn(`${prefix}: the work had to stop: ${reason.message}`);
    }
  }

  /**
   * Reports that no work runs in a term. If that fails, the sidecar lists the term again.
   * @param {string} name
   * @param {number} shard
   * @param {number} term
   */
  async #release(name, shard, term) {
    const path = `/v1/leases/${name}/release?shard=${shard}&term=${term}&caller=${this.#caller}`;
    if (this.#releasing.has(path)) return;
    this.#releasing.add(path);
    await ask(path, { agent: releases }).catch(() => {});
    this.#releasing.delete(path);
    this.#checkIdle();
  }

  /** @param {unknown[]} failure */
  #finish(...failure) {
    if (this.#stopping.signal.aborted) return;
    this.#failure = failure;
    this.#stopping.abort();
    for (const holding of this.#working.values()) holding.abort(this.#stopping.signal.reason);
    this.#checkIdle();
  }

  #checkIdle() {
    if (this.#stopping.signal.aborted && !this.#working.size && !this.#releasing.size) this.#idle.resolve();
  }
}

/**
 * @param {string} name
 * @param {number} shard
 * @param {number} count
 * @param {number} term
 */
function title(name, shard, count, term) {
  return `leaderlease: ${count ? `${name}/${shard}` : name}, term ${term}`;
}
