// The cards of the nodes and clients. Each is built once and then updated, so its buttons keep the keyboard focus.

import { h } from "./dom.js";
import { button, enable, seconds, timeBar } from "./scenes-dom.js";

const TIMERS = { none: "–", endless: "endless", ended: "ended", released: "released" };

// A value that is marked while it differs from the previous step.
function field(label) {
  const value = h("dd");
  return {
    element: h("div", { class: `scenes-field scenes-${label.toLowerCase()}` }, h("dt", {}, label), value),
    show(text, isMarked) {
      value.classList.toggle("scenes-changed", isMarked && text !== value.textContent);
      value.textContent = text;
    },
  };
}

export function nodeCard(name, player) {
  const find = (frame) => frame.nodes.find((node) => node.name === name);
  const [promised, accepted, value, timer] = ["Promised", "Accepted", "Value", "Timer"].map(field);
  const state = h("p.scenes-state");
  const bar = timeBar();
  const power = button("", () => player.add((frame) => `${find(frame).is_up ? "crash" : "restart"}-${name}`));
  const element = h(
    "div",
    { class: "scenes-card scenes-node", role: "group", "aria-label": `Node ${name}` },
    h("div.scenes-card-head", {}, h("strong", {}, `Node ${name}`), power),
    state,
    h("dl", {}, promised.element, accepted.element, value.element, timer.element),
    bar.element,
  );

  function show(frame, isStep) {
    const node = find(frame);
    element.classList.toggle("scenes-down", !node.is_up);
    element.classList.toggle("scenes-working", node.work !== "");
    state.textContent = node.is_up ? node.work || "up" : "✕ down";
    promised.show(node.promised || "–", isStep);
    accepted.show(node.accepted || "–", isStep);
    const isChosen = node.accepted === frame.chosen?.ballot;
    value.show(`${isChosen ? "✓ " : ""}${node.value || "no value"}`, false);
    value.element.dataset.state = isChosen ? "chosen" : node.value ? "accepted" : "empty";
    timer.show(node.timer === "running" ? seconds(node.timer_ms) : TIMERS[node.timer], false);
    bar.show(node.timer === "endless" ? 1 : node.timer_ms / (frame.duration_ms ?? 1));
    power.textContent = node.is_up ? "Crash" : "Restart";
    power.setAttribute("aria-label", `${power.textContent} node ${name}`);
    enable(power, frame.inputs_left > 0);
  }
  return { element, show };
}

export function belief(client) {
  return `term ${client.term}, until ${client.until_ms === null ? "released" : seconds(client.until_ms)}`;
}

export function clientCard(name, nodes, player) {
  const find = (frame) => frame.clients.find((client) => client.name === name);
  const node = h("select", { "aria-label": `Node that ${name} uses` });
  node.append(...nodes.map((one) => h("option", { value: one.name }, `node ${one.name}`)));
  const act = (action) => {
    const input = `${action}-${name}-${node.value}`;
    player.add((frame) => find(frame).actions.includes(action) && input);
  };
  let first = "ask";
  let usedNode = "";
  const ask = button("", () => act(first));
  const release = button("Release", () => act("release"), { "aria-label": `Release as ${name}` });
  const holds = h("p.scenes-holds");
  const status = h("p.scenes-state");
  const bar = timeBar();
  const element = h(
    "div",
    { class: "scenes-card scenes-client", role: "group", "aria-label": name },
    h("div.scenes-card-head", {}, h("strong", {}, name), node),
    holds,
    status,
    bar.element,
    h("div.scenes-actions", {}, ask, release),
  );

  function show(frame, isStep) {
    const client = find(frame);
    // A node that the reader has selected stays selected until the client uses another one.
    if (!isStep || client.node !== usedNode) node.value = usedNode = client.node;
    element.classList.toggle("scenes-holder", client.term > 0);
    holds.textContent = client.term > 0 ? `★ Holds ${belief(client)}` : "Holds nothing";
    status.textContent = client.status;
    bar.show(client.until_ms === null ? 1 : (client.until_ms - frame.now_ms) / frame.duration_ms);
    first = client.term > 0 ? "renew" : "ask";
    ask.textContent = client.term > 0 ? "Renew" : "Ask";
    ask.setAttribute("aria-label", `${ask.textContent} as ${name}`);
    enable(ask, frame.inputs_left > 0 && client.actions.includes(first));
    enable(release, frame.inputs_left > 0 && client.actions.includes("release"));
  }
  return { element, show };
}
