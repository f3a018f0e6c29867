// The sequence diagram: one row for each message, below the cards of the nodes. Clients are at the left edge.
// Positions are percentages, so the text keeps its size in a narrow window.

import { h } from "./dom.js";
import { button, enable, svg } from "./scenes-dom.js";

const LINE_Y = 20;
const LABEL_Y = 14;
const LOOP_PERCENT = 6;
const CLIENT_PERCENT = 1;
const FATES = { flying: "in flight", arrived: "arrived", lost: "lost" };
const WORDS = [
  ["Ballot", "The number of one attempt. 13 is the first ballot of node 3, and 22 the second of node 2."],
  ["Promised", "The node refuses every lower ballot, so an older attempt cannot overtake a newer one."],
  ["Accepted", "The ballot whose value the node has stored. When three nodes have the same one, it is chosen (✓)."],
  ["Timer", "While it runs, the node guards the holder: it promises nothing to anybody else."],
  ["Term", "Each new holder gets a higher one. Here, a holder renews only when you or the scene say so."],
];

const isNode = (party) => /^\d$/.test(party);
const lane = (party) => (isNode(party) ? 20 * Number(party) - 10 : CLIENT_PERCENT);
const spoken = (party) => (isNode(party) ? `node ${party}` : party);
const describe = (row) => `“${row.label}” from ${spoken(row.source)} to ${spoken(row.target)}`;
const at = (percent, ...shapes) => svg("svg", { x: `${percent}%`, y: LINE_Y, overflow: "visible" }, ...shapes);

function arrow(row) {
  const isOwn = row.source === row.target;
  const to = lane(row.target);
  const from = isOwn ? to + (to > 50 ? -LOOP_PERCENT : LOOP_PERCENT) : lane(row.source);
  const end = row.fate === "lost" ? to - Math.sign(to - from) * 2 : to;
  const back = from < to ? -8 : 8;
  const client = [row.source, row.target].find((party) => !isNode(party));
  const words = client === undefined ? row.label : `${client} ${client === row.source ? "→" : "←"} ${row.label}`;
  // The label begins at the end that leaves it the most room.
  const isLeft = from + to <= 100;
  return svg(
    "svg",
    { class: "scenes-arrow", "aria-hidden": "true" },
    svg("line", { x1: `${from}%`, x2: `${end}%`, y1: LINE_Y, y2: LINE_Y }),
    at(from, svg("circle", { r: isOwn ? 0 : 3 })),
    row.fate === "lost"
      ? at(end, svg("path", { class: "scenes-cross", d: "M-4-4 4 4M-4 4 4-4" }))
      : at(end, svg("path", { d: `M0 0 ${back} -4V4Z` })),
    svg(
      "text",
      {
        x: `${isLeft ? Math.min(from, to) : Math.max(from, to)}%`,
        dx: isLeft ? 10 : -10,
        y: LABEL_Y,
        "text-anchor": isLeft ? "start" : "end",
      },
      `${words}${isOwn ? ", to itself" : ""}${row.fate === "lost" ? " (lost)" : ""}`,
    ),
  );
}

function messageRow(row, player, canDrop) {
  const element = h(
    "li",
    { class: `scenes-row scenes-${row.fate} scenes-${row.tone}` },
    arrow(row),
    h("span.scenes-unseen", {}, `${describe(row)}: ${FATES[row.fate]}`),
  );
  if (row.fate === "flying") {
    const isFlying = (frame) => frame.rows.some((one) => one.number === row.number && one.fate === "flying");
    const drop = button("Drop", () => player.add((frame) => isFlying(frame) && `drop-${row.number}`), {
      "aria-label": `Drop ${describe(row)}`,
      "data-number": row.number,
    });
    enable(drop, canDrop);
    element.append(drop);
  }
  return element;
}

function markRow(row) {
  const picture = svg("svg", { class: "scenes-arrow", "aria-hidden": "true" });
  for (const x of row.nodes.length > 0 ? row.nodes.map(lane) : [50]) {
    picture.append(svg("text", { x: `${x}%`, y: 17, "text-anchor": "middle" }, row.label));
  }
  const text = row.nodes.length > 0 ? `${row.label} of ${row.nodes.map(spoken).join(", ")}` : row.label;
  const kind = row.nodes.length > 0 ? `scenes-${row.tone}` : "scenes-pause";
  return h("li", { class: `scenes-row scenes-mark ${kind}` }, picture, h("span.scenes-unseen", {}, text));
}

// "fallback" gets the keyboard focus when the last "Drop" button has gone.
export function diagram(player, fallback) {
  const words = h("dl.scenes-words");
  for (const [word, meaning] of WORDS) words.append(h("dt", {}, word), h("dd", {}, meaning));
  const list = h("ol.scenes-rows");
  const element = h("div.scenes-diagram", { role: "region", "aria-label": "Messages", tabindex: 0 }, words, list);

  function show(frame) {
    const focused = list.contains(document.activeElement) ? Number(document.activeElement.dataset.number) : null;
    const canDrop = frame.inputs_left > 0;
    const rows = frame.rows.map((row) => (row.type === "mark" ? markRow(row) : messageRow(row, player, canDrop)));
    list.replaceChildren(...rows);
    element.scrollTop = element.scrollHeight;
    if (focused !== null) {
      const drops = [...list.querySelectorAll("button")];
      (drops.find((drop) => Number(drop.dataset.number) >= focused) ?? drops.at(-1) ?? fallback).focus();
    }
  }
  return { element, show };
}
