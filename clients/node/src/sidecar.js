// Sends requests to the sidecar, and decides which to repeat.
/** @import { IncomingMessage } from "node:http" */
/** @import { Logger } from "./index.js" */
import { Agent, request } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";

/** For an answer that needs no quorum, or for which the sidecar waits at most 2 s. */
export const ANSWER_TIMEOUT_MS = 5000;
const IDLE_TIMEOUT_MS = 60_000; // shorter than that of the sidecar
const CONNECTIONS_MAX = 16; // that are kept open, and for the releases of terms
const FIRST_PAUSE_MS = 100;
const LONGEST_PAUSE_MS = 5000;
/** Each answer has one of these. */
const KNOWN_FIELDS = ["lease", "remaining_ms", "sleep_ms", "released", "recorded"];

// Unlike fetch and the global agent, these never use a proxy.
const direct = new Agent({ keepAlive: true, timeout: IDLE_TIMEOUT_MS, maxFreeSockets: CONNECTIONS_MAX });
export const releases = new Agent({ keepAlive: true, timeout: IDLE_TIMEOUT_MS, maxSockets: CONNECTIONS_MAX });

export class SidecarError extends Error {
  /**
   * @param {string} message
   * @param {number} status
   */
  constructor(message, status) {
    super(message);
    this.name = new.target.name;
    this.status = status;
  }
}

export class LockedError extends SidecarError {}

/**
 * Whether the same request can only fail again.
 * @param {unknown} error
 * @returns {error is SidecarError}
 */
export function isFinal(error) {
  return error instanceof SidecarError && error.status < 500 && ![408, 423, 429].includes(error.status);
}

/**
 * The fields of all answers that the library reads. `since` is the time from which `remaining_ms` counts.
 * @typedef {{ shard: number, term: number, remaining_ms: number }} Term
 * @typedef {Term & Record<"since" | "slot" | "tick" | "attempt" | "sleep_ms" | "count" | "wait_ms", number>
 *   & Record<"id" | "name" | "lease" | "cause" | "reason", string> & { terms: Term[] }} Answer
 */

/**
 * Makes one request. The timeout covers the wait for a connection, and the body.
 * @param {string} path
 * @param {{ body?: object, timeoutMs?: number, signal?: AbortSignal | undefined, method?: string, agent?: Agent }} options
 * @returns {Promise<Answer>}
 */
export async function ask(path, { body, timeoutMs = ANSWER_TIMEOUT_MS, signal, method = "POST", agent = direct } = {}) {
  const address = process.env.LEADERLEASE_URL || "http://127.0.0.1:4040";
  const url = URL.parse(address);
  if (url?.protocol !== "http:") {
    const allowed = "a URL such as http://127.0.0.1:4040";
    throw new SidecarError(`LEADERLEASE_URL: invalid value ${JSON.stringify(address)}: must be ${allowed}`, 0);
  }
  signal?.throwIfAborted();
  const content = JSON.stringify(body);
  const askedAt = performance.now(); // before the request, so a slow answer cannot move a deadline
  const sent = request(url, { path, method, agent, signal });
  /** @type {PromiseWithResolvers<{ status: number, answer: any }>} */
  const { promise, resolve, reject } = Promise.withResolvers();
  const timer = setTimeout(() => reject(new Error(`timed out after ${Math.round(timeoutMs)} ms`)), timeoutMs);
  sent.on("error", reject).on("response", (/** @type {IncomingMessage} */ response) => {
    json(response).then((answer) => resolve({ status: response.statusCode ?? 0, answer }), reject);
  });
  sent.end(content);
  const { status, answer } = await promise
    .finally(() => clearTimeout(timer))
    .catch((cause) => {
      sent.destroy();
      signal?.throwIfAborted();
      throw new Error(`the sidecar at ${url.host} has not answered: ${cause.message || cause.code}`, { cause });
    });
  if (answer?.error) throw new (status === 423 ? LockedError : SidecarError)(answer.error, status);
  if (!KNOWN_FIELDS.some((field) => answer?.[field] !== undefined)) {
    throw new SidecarError(`the server at ${url.host} is not a sidecar; check LEADERLEASE_URL`, status);
  }
  return { ...answer, since: askedAt + (answer.waited_ms ?? 0) };
}

/** Pauses between the attempts of one call, and logs each obstacle once. */
export class Retries {
  #name;
  #logger;
  #pauseMs = 0;
  #status = -1;

  /**
   * @param {string} name
   * @param {Logger} logger
   */
  constructor(name, logger) {
    this.#name = name;
    this.#logger = logger;
  }

  /**
   * @param {unknown} error
   * @param {AbortSignal | undefined} signal
   */
  async failed(error, signal, longestMs = Infinity) {
    if (signal?.aborted) return;
    const status = error instanceof SidecarError ? error.status : -1;
    if (!this.#pauseMs || status !== this.#status) {
      this.#logger.warn(`leaderlease: ${this.#name}: trying again: ${messageOf(error)}`);
    }
    this.#status = status;
    this.#pauseMs = Math.max(FIRST_PAUSE_MS, Math.min(2 * this.#pauseMs, longestMs, LONGEST_PAUSE_MS));
    await sleep((this.#pauseMs * (1 + Math.random())) / 2, signal);
  }

  succeeded() {
    this.#pauseMs = 0;
  }
}

/**
 * Resolves early if the signal aborts.
 * @param {number} lengthMs
 * @param {AbortSignal | undefined} signal
 */
export function sleep(lengthMs, signal) {
  return delay(lengthMs, undefined, { signal }).catch(() => {});
}

/** @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
