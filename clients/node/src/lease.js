// Keeps the deadline of one term, and aborts its work before it.
/** @import { Lease } from "./index.js" */
import { TIMER_MAX_MS, checkTime } from "./arguments.js";

/** The time between an abort and the sidecar's deadline, in which the abort can take effect. */
const MARGIN_MS = 100;

export class LeaseLostError extends Error {
  /** @override */
  name = "LeaseLostError";
}

export class Holding {
  #controller = new AbortController();
  #deadline = -Infinity;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #hasEnded = false;
  #parent;
  #follow = () => this.abort(this.#parent?.reason);

  /**
   * The caller must call `end`.
   * @param {number} term
   * @param {number} deadline A time of `performance.now`.
   * @param {AbortSignal | undefined} parent
   */
  constructor(term, deadline, parent) {
    this.term = term;
    this.signal = this.#controller.signal;
    this.#parent = parent;
    parent?.addEventListener("abort", this.#follow);
    if (parent?.aborted) this.#follow();
    this.extend(deadline);
  }

  /** @param {number} deadline */
  extend(deadline) {
    if (this.#hasEnded) return;
    this.#deadline = Math.max(this.#deadline, deadline - MARGIN_MS);
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.expire(), Math.min(this.remainingMs(), TIMER_MAX_MS));
  }

  remainingMs() {
    return Math.max(0, this.#deadline - performance.now());
  }

  /**
   * Returns whether the work may go on for this long, and aborts it otherwise.
   * @param {number} needMs
   */
  lasts(needMs) {
    const leftMs = this.remainingMs();
    if (leftMs <= 0) this.expire();
    else if (leftMs <= needMs) this.lose(`an action needs ${needMs} ms, and only ${Math.floor(leftMs)} ms are left`);
    return !this.signal.aborted;
  }

  expire() {
    this.lose("it was not extended in time, because the sidecar is away or the event loop was blocked");
  }

  /** @param {string} why */
  lose(why) {
    this.abort(new LeaseLostError(`the lease has ended: ${why}`));
  }

  /** @param {unknown} reason */
  abort(reason) {
    this.#controller.abort(reason);
  }

  /**
   * Calls the work, unless the lease has ended already.
   * @template {object} Fields
   * @template T
   * @param {(lease: Lease & Fields) => T} work
   * @param {Fields} fields
   * @returns {Promise<Awaited<T>>}
   */
  async run(work, fields) {
    const check = (needMs = 0) => {
      checkTime("needMs", needMs);
      if (!this.lasts(needMs)) throw this.signal.reason;
    };
    check();
    return await work({
      ...fields,
      term: this.term,
      signal: this.signal,
      check,
      remainingMs: () => this.remainingMs(),
    });
  }

  end() {
    this.#hasEnded = true;
    this.#deadline = -Infinity;
    clearTimeout(this.#timer);
    this.#parent?.removeEventListener("abort", this.#follow);
    this.lose("its work has ended");
  }
}
