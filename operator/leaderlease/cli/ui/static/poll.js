// Asks the server again and again while the tab is visible, and knows whether its last answer is recent.

const TIMEOUT_MS = 5_000;
const RETRY_MS = 1_000;
const FRESH_MS = 3_000;

export class Poll {
  #options;
  #timer = 0;
  #request = null;
  #isOn = false;
  #wantedAt = 0;
  // When the last complete answer was requested.
  #answeredAt = 0;
  #hasFailed = false;

  /**
   * `address` returns the next URL. `take` receives each answer and whether its status is 200, and returns true if more
   * is waiting. `onChange` is called after each attempt.
   */
  constructor(options) {
    this.#options = options;
    document.addEventListener("visibilitychange", () => {
      if (this.#isOn && !document.hidden) this.start();
    });
  }

  /** "fresh", "waiting" for the first answer after a pause, or "lost". */
  get contact() {
    if (this.#hasFailed) return "lost";
    if (Math.abs(Date.now() - this.#answeredAt) < FRESH_MS) return "fresh";
    return Date.now() - this.#wantedAt < FRESH_MS ? "waiting" : "lost";
  }

  /** Asks now, and drops the answer to an earlier request. */
  start() {
    this.stop();
    this.#isOn = true;
    this.#wantedAt = Date.now();
    this.#ask();
  }

  stop() {
    this.#isOn = false;
    clearTimeout(this.#timer);
    this.#request?.abort();
    this.#request = null;
  }

  async #ask() {
    const request = (this.#request = new AbortController());
    const askedAt = Date.now();
    const answer = await read(this.#options.address(), request);
    if (request !== this.#request) return;
    this.#hasFailed = answer === null;
    let pauseMs = RETRY_MS;
    if (answer !== null) {
      const hasMore = this.#options.take(answer.content, answer.isOk);
      if (hasMore) this.#wantedAt = Date.now();
      else this.#answeredAt = askedAt;
      pauseMs = hasMore ? 0 : this.#options.periodMs;
    }
    if (this.#isOn && !document.hidden) this.#timer = setTimeout(() => this.#ask(), pauseMs);
    this.#options.onChange();
  }
}

/** Returns the server's answer, or null if it has none or cannot give one now. */
async function read(address, request) {
  const timer = setTimeout(() => request.abort(), TIMEOUT_MS);
  try {
    const response = await fetch(address, { signal: request.signal });
    return response.ok || response.status === 400 ? { content: await response.json(), isOk: response.ok } : null;
  } catch {
    return null;
  } finally {
    clearTimeout(timer);
  }
}
