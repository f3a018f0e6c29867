// The recent terms of a lease: a lane for each holder, a lane for the time without a leader, and a table.

import { h, table } from "./dom.js";
import { NOTHING, clock, since, span } from "./format.js";

export function terms({ transitions, holder }, isCurrent) {
  if (!transitions.length) return null;
  const isHeld = isCurrent && holder !== null;
  const columns = [["Term", "number"], "Holder", "Began", ["Lasted", "number"], "End", ["Gap before", "number"]];
  return [
    h("h3", {}, "Terms"),
    chart(transitions.toReversed(), isHeld, isCurrent),
    table("Terms", columns, transitions.map((term) => row(term, isHeld))),
  ];
}

function row({ term, holder, acquired_at_ms, ended_at_ms, ended_by, leaderless_ms }, isHeld) {
  let lasted = NOTHING;
  if (acquired_at_ms !== null && ended_at_ms !== null) lasted = span(Math.max(0, ended_at_ms - acquired_at_ms));
  else if (acquired_at_ms !== null && !ended_by && isHeld) lasted = since(acquired_at_ms);
  return h("tr", {},
    h("th.number", { scope: "row" }, term),
    h("td.identity", {}, h("bdi", {}, holder || NOTHING)),
    h("td", {}, acquired_at_ms === null ? NOTHING : clock(acquired_at_ms)),
    h("td.number", {}, lasted),
    h("td", {}, ended_by || (isHeld ? h("span.good", {}, "still held") : "unknown")),
    h("td.number", {}, leaderless_ms === null ? NOTHING : span(leaderless_ms)));
}

/** Returns the terms and the gaps between them, oldest first. A length is null if it is unknown. */
function segments(oldestFirst, isHeld, isCurrent) {
  const between = (from, to) => (from === null || to === null ? null : Math.max(0, to - from));
  return oldestFirst.flatMap((term, index) => {
    const next = oldestFirst[index + 1];
    const lane = term.holder || "Unknown holder";
    const isOpen = !next && !term.ended_by && isHeld;
    let end = isOpen ? Date.now() : term.ended_at_ms;
    let gap = null;
    if (next?.term === term.term + 1) {
      gap = next.leaderless_ms;
      // After an expiry, the gap counts from the last renewal.
      if (gap !== null && next.acquired_at_ms !== null) end = next.acquired_at_ms - gap;
    } else if (!next && isCurrent) {
      gap = between(end, Date.now());
    }
    const held = { lane, kind: isOpen ? "open" : "past", ms: between(term.acquired_at_ms, end), term: term.term };
    if (isOpen || gap === 0) return [held];
    return [held, gap === null ? { kind: "unknown", ms: between(end, next?.acquired_at_ms ?? null) } : { kind: "gap", ms: gap }];
  });
}

function chart(oldestFirst, isHeld, isCurrent) {
  const parts = segments(oldestFirst, isHeld, isCurrent);
  const lanes = [...new Set(parts.map((part) => part.lane).filter(Boolean))];
  const total = parts.reduce((sum, part) => sum + (part.ms ?? 0), 0) || 1;
  const widths = parts.map(({ ms, kind }) => {
    const share = ms === null ? 1 / parts.length : ms / total;
    return `minmax(${kind === "gap" ? 3 : 8}px, ${(1_000 * share).toFixed(1)}fr)`;
  });
  const gapRow = lanes.length + 1;
  const label = (text, row, kind) => h(`div.lane.${kind}`, { style: `grid-row: ${row}`, title: text }, h("bdi", {}, text));
  const began = oldestFirst[0].acquired_at_ms;
  return h("div.timeline", {
    role: "img",
    "aria-label": "Timeline of the terms and of the time without a leader. The next table has the same facts.",
    style: `grid-template-columns: fit-content(32%) ${widths.join(" ")}`,
  },
    lanes.map((lane, index) => label(lane, index + 1, "holder")),
    label("No leader", gapRow, "muted"),
    [...lanes, ""].map((_, index) => h("div.track", { style: `grid-row: ${index + 1}` })),
    parts.map((part, index) => {
      const row = { gap: gapRow, unknown: `1 / ${gapRow + 1}` }[part.kind] ?? lanes.indexOf(part.lane) + 1;
      const what = { gap: "No leader", unknown: "Not known" }[part.kind] ?? `Term ${part.term}, ${part.lane}`;
      const isFixed = part.ms !== null && index < parts.length - 1;
      return h(`div.segment.${part.kind}`, {
        style: `grid-row: ${row}; grid-column: ${index + 2}`,
        title: isFixed ? `${what}: ${span(part.ms)}` : what,
      }, part.term && h("span", {}, part.term));
    }),
    h("div.axis", { style: `grid-row: ${gapRow + 1}` },
      h("span", {}, began === null ? "earlier" : clock(began)), h("span", {}, "now")));
}
