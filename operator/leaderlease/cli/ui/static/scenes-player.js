// Keeps the reader's inputs, and asks the server for the frame that they lead to.
//
// One request is open at a time. A move waits for its turn, and is then decided on the latest frame. So fast clicks
// count in order, and the inputs always belong to the frame on the screen.

const TIMEOUT_MS = 10000;
const WAITING_MAX = 50;

export async function getJson(url, signal) {
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  let response, body;
  try {
    response = await fetch(url, { signal: signal ? AbortSignal.any([signal, timeout]) : timeout });
    body = await response.json();
  } catch {
    throw new Error("The server does not answer. Check that “leaderlease ui” still runs.");
  }
  if (!response.ok) throw new Error(`The server answered: ${body?.error ?? `status ${response.status}`}.`);
  return body;
}

export class Player {
  frame = null;
  inputs = [];
  #waiting = [];
  #request = null;
  #onFrame;
  #onFailure;

  constructor({ onFrame, onFailure }) {
    this.#onFrame = onFrame;
    this.#onFailure = onFailure;
  }

  get isBusy() {
    return this.#request !== null;
  }

  // Shows the beginning of a scene, and forgets the moves that wait.
  open(scene) {
    this.#request?.abort();
    this.#waiting = [];
    this.#load(scene, []);
  }

  // "choose" gets the latest frame, and returns an input, or nothing if the move no longer makes sense.
  add(choose) {
    this.#move(() => {
      const input = this.frame.inputs_left > 0 && choose(this.frame);
      return input && [...this.inputs, input];
    });
  }

  back() {
    this.#move(() => this.inputs.length > 0 && this.inputs.slice(0, -1));
  }

  #move(nextInputs) {
    if (this.#waiting.length < WAITING_MAX) this.#waiting.push(nextInputs);
    this.#continue();
  }

  #continue() {
    while (this.frame && !this.isBusy && this.#waiting.length > 0) {
      const inputs = this.#waiting.shift()();
      if (inputs) this.#load(this.frame.scene, inputs);
    }
  }

  async #load(scene, inputs) {
    const request = (this.#request = new AbortController());
    const query = new URLSearchParams({ scene, inputs: inputs.join(".") });
    let frame, failure;
    try {
      frame = await getJson(`api/scenes/play?${query}`, request.signal);
    } catch (error) {
      failure = error;
    }
    if (request !== this.#request) return;
    this.#request = null;
    if (failure) {
      this.#waiting = [];
      this.#onFailure(failure.message, () => this.#retry(scene, inputs));
      return;
    }
    this.frame = frame;
    this.inputs = inputs;
    this.#onFrame(frame);
    this.#continue();
  }

  #retry(scene, inputs) {
    if (!this.isBusy) this.#load(scene, inputs);
  }
}
