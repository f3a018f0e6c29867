// Numbers, times and addresses as people read them.

export const NOTHING = "–";

const DAY_MS = 86_400_000;
const UNITS = [["d", 86_400], ["h", 3_600], ["min", 60], ["s", 1]];
const counts = new Intl.NumberFormat("en");
const times = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium", timeZone: "UTC" });
const days = new Intl.DateTimeFormat("en", { month: "short", day: "numeric", timeZone: "UTC" });

export function count(number) {
  return counts.format(number);
}

export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** Returns a length of time, such as "12 ms", "3.2 s" or "4 min 10 s". */
export function span(ms) {
  if (ms < 1_000) return `${Math.round(ms)} ms`;
  if (ms < 10_000) return `${Number((ms / 1_000).toFixed(1))} s`;
  return wholeSpan(ms);
}

/** Returns the time since a moment in whole seconds, so that a redraw does not change it more often. */
export function since(atMs) {
  return wholeSpan(Math.max(0, Date.now() - atMs));
}

/** Returns the age of a holder that is not current, by a node's word or else by `liveAt`. Null if it is unknown. */
export function asOf({ seen_ms }, liveAt) {
  const atMs = seen_ms === 0 ? liveAt : seen_ms;
  return atMs ? `${since(atMs)} ago` : null;
}

function wholeSpan(ms) {
  const seconds = Math.floor(ms / 1_000);
  const first = UNITS.findIndex(([, size]) => seconds >= size || size === 1);
  const [[unit, size], [smallUnit, smallSize] = []] = UNITS.slice(first);
  const rest = smallUnit ? Math.floor((seconds % size) / smallSize) : 0;
  return `${Math.floor(seconds / size)} ${unit}${rest ? ` ${rest} ${smallUnit}` : ""}`;
}

export function addressOf(name) {
  return `#/leases/${encodeURIComponent(name).replaceAll("%2F", "/")}`;
}

export function latency(ms) {
  return ms === null ? NOTHING : `${ms.toFixed(ms < 100 ? 1 : 0)} ms`;
}

/** Returns the time of day, with the date unless that is today. It is in UTC, like the times in messages. */
export function clock(atMs) {
  const date = new Date(atMs);
  if (Number.isNaN(date.getTime())) return NOTHING;
  const isToday = Math.floor(atMs / DAY_MS) === Math.floor(Date.now() / DAY_MS);
  return `${isToday ? "" : `${days.format(date)}, `}${times.format(date)} UTC`;
}
