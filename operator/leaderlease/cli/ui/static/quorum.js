// The view "Quorum": the verdict, the members, the round trips between them, and a change of members.

import { badge, h, patch, sentence, table } from "./dom.js";
import { NOTHING, count, latency, plural } from "./format.js";

const TONES = { reachable: "good", "seen by peers": "quiet", learning: "quiet", unknown: "quiet", waiting: "warn" };
const FIGURES = [
  ["Ballot", (figures) => figures.ballot],
  ["fsync p99", (figures) => latency(figures.fsync_p99_ms)],
  ["Round trip", (figures) => latency(figures.round_trip_ms)],
  ["Leases held", (figures) => count(figures.leases_held)],
  ["Sessions", (figures) => count(figures.sessions)],
  ["Version", (figures) => figures.version],
];

export function drawQuorum(element, { state, phase }) {
  if (state === null || state.phase === "connecting") {
    patch(element, h("p.muted", {}, "Waiting for the nodes…"));
    return;
  }
  const isCurrent = phase !== "offline" && phase !== "connecting";
  // Without an answer from the server, only the names of the nodes are still true.
  const nodes = isCurrent ? state.nodes : state.nodes.map((node) => ({ ...node, state: "unknown", reason: "", figures: null }));
  const answering = nodes.filter((node) => node.figures);
  patch(element,
    tiles(state.health, answering),
    h("div", {}, isCurrent && state.health.warnings.map((warning) => h("p.banner.warn", {}, sentence(warning)))),
    members(nodes, answering),
    h("div.pair", {}, roundTrips(answering), change(state, answering, isCurrent)));
}

function card(title, remark, ...content) {
  return h("section.card", {}, h("div.card-head", {}, h("h2", {}, title), h("p.muted", {}, remark)), content);
}

function highest(answering, figure) {
  return Math.max(...answering.map((node) => node.figures[figure]));
}

function tiles({ is_available, members_healthy, members_total, can_lose }, answering) {
  const tile = (title, value, remark, tone = "") =>
    h("div.card.tile", {},
      h("dt", {}, title),
      h(answering.length && tone ? `dd.value.${tone}` : "dd.value", {}, answering.length ? value : NOTHING),
      h("dd.muted", {}, answering.length ? remark : "unknown"));
  const needed = Math.floor(members_total / 2) + 1;
  const tolerance = can_lose > 0 ? "without losing a lease" : "the next one stops the quorum";
  return h("dl.tiles", {},
    tile("Majority", is_available ? "Available" : "Lost", `needs ${needed} of ${plural(members_total, "member")}`,
      is_available ? "good" : "bad"),
    tile("Members", `${members_healthy} of ${members_total}`, "work together", members_healthy < members_total && "warn"),
    tile("Failures tolerated", Math.max(0, can_lose), is_available ? tolerance : "no lease is granted or renewed",
      can_lose < 1 && (is_available ? "warn" : "bad")),
    tile("Epoch", highest(answering, "epoch"), `of era ${highest(answering, "era")}`));
}

function members(nodes, answering) {
  const rows = nodes.map(({ name, member, endpoint, state, reason, figures }) => [
    h(reason ? "tr.has-reason" : "tr", {},
      h("th", { scope: "row", title: member }, name || "unknown"),
      h("td", {}, badge(TONES[state] ?? "bad", state[0].toUpperCase() + state.slice(1))),
      h("td.mono", {}, endpoint || NOTHING),
      FIGURES.map(([, show]) => h("td.number", {}, figures ? show(figures) : NOTHING))),
    reason && h("tr", {}, h("td"), h("td.wraps.muted", { colspan: FIGURES.length + 2 }, sentence(reason))),
  ]);
  const columns = ["Node", "State", "Endpoint", ...FIGURES.map(([title]) => [title, "number"])];
  const clusters = [...new Set(answering.map((node) => node.figures.cluster))];
  return card("Members", clusters.length > 0 && `Cluster ${clusters.join(", ")}`, table("Members", columns, rows));
}

function roundTrips(answering) {
  const named = answering.flatMap(({ name, member, figures }) =>
    [[member, name], ...Object.entries(figures.peers).map(([uuid, peer]) => [uuid, peer.name])]);
  const targets = [...new Map(named)].map(([member, name]) => ({ member, name }))
    .sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const cell = (peer) => {
    if (!peer) return h("td.number.muted", {}, NOTHING);
    return peer.is_reachable ? h("td.number", {}, latency(peer.round_trip_ms)) : h("td.number.bad", {}, "unreachable");
  };
  const rows = answering.map(({ name, figures }) =>
    h("tr", {}, h("th", { scope: "row" }, name), targets.map((target) => cell(figures.peers[target.member]))));
  const columns = ["From", ...targets.map((target) => [`to ${target.name}`, "number"])];
  return card("Round trips between members", "",
    rows.length ? table("Round trips between members", columns, rows) : h("p.empty", {}, "No member has reported any."));
}

function change({ learners, learners_note }, answering, isCurrent) {
  const epoch = highest(answering, "epoch");
  const behind = answering.filter((node) => node.figures.epoch < epoch).map((node) => node.name);
  const rows = (isCurrent ? learners : []).map(({ name, address, is_reachable, percent }) =>
    h("tr", {},
      h("th", { scope: "row" }, name),
      h("td.mono", {}, address || NOTHING),
      h("td", {}, is_reachable ? step(percent) : badge("bad", "Unreachable")),
      h("td.number", {}, percent !== null &&
        [h("progress", { max: 100, value: percent, "aria-label": `Copied by ${name}` }), ` ${percent} %`])));
  const parts = [
    rows.length > 0 && table("Learners", ["Learner", "Address", "Step", ["Copied", "number"]], rows),
    behind.length > 0 && h("p.empty", {}, `Epoch ${epoch} is opening. Not yet in it: ${behind.join(", ")}.`),
    learners_note && h("p.empty", {}, learners_note),
  ].filter(Boolean);
  const nothing = answering.length ? "No node is waiting to become a member." : "No member has reported any.";
  return card("Change of members", "", parts.length ? parts : h("p.empty", {}, nothing));
}

function step(percent) {
  if (percent === null) return badge("quiet", "Following");
  return percent < 100 ? badge("warn", "Copying") : badge("good", "Ready to join");
}
