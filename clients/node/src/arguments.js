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
 * @param {object} unknown The options that the caller has not read.
 */
export function checkCall(work, unknown) {
  if (typeof work !== "function") refuse("work", work, "a function");
  for (const name of Object.keys(unknown)) refuse("option", name, "one of those in the package's types");
}
