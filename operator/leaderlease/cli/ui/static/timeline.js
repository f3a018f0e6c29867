// The recent terms of a lease: a lane for each holder, a lane for the time without a leader, and a table.

import { h, shortened, table } from "./dom.js";
import { NOTHING, clock, since, span } from "./format.js";

const COLUMNS = [["Term", "number"], "Holder", "Began", ["Lasted", "number"], "End", ["Gap before", "number"]];
// The operator wins a term under this name to remove a seal. After it, the API server elects.
const UNSEALER = "leaderlease/unseal";

/** `idleTitle` names the time without a holder, if that time is no fault. */
export function terms({ transitions, holder }, isCurrent, idleTitle) {
  if (!transitions.length) return null;
  const measured = transitions.map((term, index) => {
    const isOpen = isCurrent && holder !== null && !term.ended_by;
    return { ...term, isOpen, ...measure(term, transitions[index - 1], isOpen, isCurrent) };
  });
  return [h("h3", {}, "Terms"), chart(measured.toReversed(), idleTitle), table("Terms", COLUMNS, measured.map(row))];
}

function between(fromMs, toMs) {
  return fromMs === null || toMs === null ? null : Math.max(0, toMs - fromMs);
}

/** Returns how long a term lasted, and how long nobody led after it. Each is null if it is unknown. */
function measure(term, next, isOpen, isCurrent) {
  if (isOpen) return { lastedMs: between(term.acquired_at_ms, Date.now()), gapMs: 0 };
  // After an expiry, the gap counts from the last renewal.
  let endedMs = term.renewed_at_ms ?? term.ended_at_ms;
  let gapMs = null;
  if (!next && isCurrent && term.holder !== UNSEALER) gapMs = between(endedMs, Date.now());
  if (next?.term === term.term + 1) gapMs = next.leaderless_ms;
  if (next && gapMs !== null && next.acquired_at_ms !== null) endedMs = next.acquired_at_ms - gapMs;
  return { lastedMs: between(term.acquired_at_ms, endedMs), gapMs };
}

function row({ term, holder, acquired_at_ms, ended_by, leaderless_ms, isOpen, lastedMs }) {
  return h("tr", {},
    h("th.number", { scope: "row" }, term),
    h("td.holder", {}, shortened(holder || NOTHING)),
    h("td", {}, acquired_at_ms === null ? NOTHING : clock(acquired_at_ms)),
    h("td.number", {}, lastedMs === null ? NOTHING : isOpen ? since(acquired_at_ms) : span(lastedMs)),
    h("td", {}, isOpen ? h("span.good", {}, "still held") : ended_by || "unknown"),
    h("td.number", {}, leaderless_ms === null ? NOTHING : span(leaderless_ms)));
}

/** Returns the bars of the chart, from left to right. A bar without a lane covers all lanes. */
function bars(oldestFirst, lanes, gapKind) {
  return oldestFirst.flatMap(({ term, holder, isOpen, lastedMs, gapMs }, index) => {
    const held = { kind: isOpen ? "open" : "past", lane: lanes.indexOf(holder) + 1, ms: lastedMs, label: term };
    if (gapMs === 0) return [held];
    if (gapMs === null) return [held, { kind: "unknown", ms: null }];
    const label = index < oldestFirst.length - 1 ? span(gapMs) : since(Date.now() - gapMs);
    return [held, { kind: gapKind, lane: lanes.length + 1, ms: gapMs, label }];
  });
}

function chart(oldestFirst, idleTitle) {
  const lanes = [...new Set(oldestFirst.map((term) => term.holder))];
  const titles = [...lanes.map((holder) => holder || "Unknown holder"), idleTitle || "No leader"];
  const gapKind = idleTitle ? "idle" : "gap";
  const parts = bars(oldestFirst, lanes, gapKind);
  const totalMs = parts.reduce((sum, part) => sum + (part.ms ?? 0), 0) || 1;
  const widths = parts.map(({ ms, kind }) => {
    const share = ms === null ? 1 / parts.length : ms / totalMs;
    return `minmax(${kind === gapKind ? 3 : 8}px, ${(1_000 * share).toFixed(1)}fr)`;
  });
  const beganMs = oldestFirst[0].acquired_at_ms;
  const attributes = {
    role: "img",
    "aria-label": "Timeline of the terms and of the time without a leader. The next table has the same facts.",
    style: `grid-template-columns: fit-content(32%) ${widths.join(" ")}`,
  };
  return h("div.timeline", attributes,
    titles.map((title, index) => [
      h(index < lanes.length ? "div.lane" : "div.lane.muted", { style: `grid-row: ${index + 1}` }, shortened(title)),
      h("div.track", { style: `grid-row: ${index + 1}` }),
    ]),
    parts.map(({ kind, lane, label }, index) =>
      h(`div.segment.${kind}`, {
        style: `grid-row: ${lane ?? `1 / span ${titles.length}`}; grid-column: ${index + 2}`,
        title: kind === "unknown" && "Not known",
      }, h("span", {}, label))),
    h("div.axis", { style: `grid-row: ${titles.length + 1}` },
      h("span", {}, beganMs === null ? "earlier" : clock(beganMs)), h("span", {}, "now")));
}
