// Checks the arguments that the sidecar never sees.
import { inspect } from "node:util";

/** A timer fires at once if it is set to more than this. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

/**
 * @param {string} field
 * @param {unknown} value
 * @param {string} allowed
 * @returns {never}
 */
export function refuse(field, value, allowed) {
  throw new TypeError(`${field}: invalid value ${inspect(value)}: must be ${allowed}`);
}

/**
 * @param {string} field
 * @param {unknown} value
 */
export function checkTime(field, value, mostMs = Infinity) {
  if (!(typeof value === "number" && value >= 0 && value <= mostMs)) {
    refuse(field, value, `a number of milliseconds from 0 to ${mostMs}`);
  }
}

/**
 * @param {unknown} work
 * @param {object} options
 * @param {string[]} own The options besides those of all calls.
 */
export function checkCall(work, options, ...own) {
  if (typeof work !== "function") refuse("work", work, "a function");
  const allowed = [...own, "signal", "logger"];
  for (const name of Object.keys(options)) {
    if (!allowed.includes(name)) refuse("option", name, `one of ${allowed.join(", ")}`);
  }
}
