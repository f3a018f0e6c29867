// The jobs of a set. Those that need attention come first.

import { badge, h, table } from "./dom.js";
import { addressOf, clock, count, plural, since } from "./format.js";

// The pane is redrawn several times a second, and a set can have 1,000 jobs.
const ROWS_MAX = 25;
// In the order of the rows.
const TONES = { Failed: "bad", Unfinished: "warn", "In the future": "warn", Running: "good", Succeeded: "good" };
const RESULTS = Object.keys(TONES);
const COLUMNS = ["Job", "Result", "Latest period", "Latest success"];

/** Returns the jobs in an answer of `why`, in the order of the rows. */
export function jobsOf({ explanation }) {
  const jobs = Object.entries(explanation?.jobs ?? {}).map(([name, job]) =>
    ({ ...job, name, key: name.split("/")[2], result: job.is_ahead ? "In the future" : job.result }));
  return jobs.sort((a, b) => RESULTS.indexOf(a.result) - RESULTS.indexOf(b.result));
}

/** Returns how many jobs need attention, such as "2 jobs failed, 1 unfinished", or an empty string. */
export function describeTroubles({ failed, unfinished, ahead }) {
  const found = [[failed, "failed"], [unfinished, "unfinished"], [ahead, "in the future"]].filter(([number]) => number);
  return found.map(([number, what], index) => `${index ? count(number) : plural(number, "job")} ${what}`).join(", ");
}

/** Like `describeTroubles`, for the result of `jobsOf`. */
export function troubles(jobs) {
  const number = (result) => jobs.filter((job) => job.result === result).length;
  return describeTroubles({ failed: number("Failed"), unfinished: number("Unfinished"), ahead: number("In the future") });
}

/** Returns the table of the jobs whose key contains `filter`. */
export function jobTable(all, filter, isCurrent) {
  if (!all.length) return null;
  const wanted = filter.trim().toLowerCase();
  const matching = all.filter(({ key }) => key.toLowerCase().includes(wanted));
  const rows = matching.slice(0, ROWS_MAX).map((job) => row(job, isCurrent));
  const title = isCurrent ? "Jobs" : "Last known jobs";
  const isPartial = rows.length < all.length;
  return [
    h("h3", {}, title),
    (isPartial || filter) && [
      h("input", { type: "search", "aria-label": "Filter by job", placeholder: "Filter by job", value: filter }),
      h("p.note", {}, `${count(rows.length)} of ${plural(all.length, "job")}.`)],
    table(title, COLUMNS, rows),
  ];
}

function row({ name, key, result, period_start_ms, succeeded_at_ms, failed_at_ms }, isCurrent) {
  const failed = failed_at_ms && h("span.muted", { title: clock(failed_at_ms) }, ` ${since(failed_at_ms)} ago`);
  return h("tr.job", {},
    h("th.key", { scope: "row" }, h("a", { href: addressOf(name) }, key)),
    h("td", {}, badge(isCurrent ? TONES[result] : "quiet", result), failed),
    h("td", { "data-title": "Period" }, clock(period_start_ms)),
    h("td", { "data-title": "Success" }, succeeded_at_ms ? `${since(succeeded_at_ms)} ago` : "Never"));
}
