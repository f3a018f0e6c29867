// Chooses the view from the address, and redraws it.

import { listenForCopies } from "./command.js";
import { h, patch, printable } from "./dom.js";
import { LeasesView } from "./leases.js";
import { drawQuorum } from "./quorum.js";
import { drawStatus } from "./status.js";
import { Store } from "./store.js";

// Ages grow, and the page can fall out of date, without any answer from the server.
const REDRAW_MS = 500;
const VIEWS = ["leases", "quorum", "paxos"];

const store = new Store(draw);
const leases = new LeasesView(store, draw);
let view = "";
let hasScenes = false;

function draw() {
  if (document.hidden) return;
  drawStatus(store, { showsQuorum: view !== "paxos" });
  if (view === "leases") leases.draw();
  if (view === "quorum") drawQuorum(document.getElementById("quorum-body"), store);
}

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function route() {
  const [, first, rest] = location.hash.match(/^#?\/?([^/?]*)\/?(.*)$/s);
  const before = view;
  view = VIEWS.includes(first) ? first : "leases";
  for (const link of document.querySelectorAll(".top nav a")) {
    const isCurrent = link.dataset.view === view;
    link.ariaCurrent = isCurrent ? "page" : null;
    document.getElementById(link.dataset.view).hidden = !isCurrent;
  }
  const name = first === "leases" ? decoded(rest) : "";
  const heading = document.querySelector(`#${view} h1`);
  document.title = `${printable(name) || heading.textContent} · LeaderLease`;
  document.body.dataset.view = view;
  leases.open(name);
  if (view === "paxos" && !hasScenes) mountScenes();
  draw();
  if (before && before !== view && !name) heading.focus();
}

async function mountScenes() {
  const element = document.getElementById("scenes");
  hasScenes = true;
  try {
    (await import("./scenes.js")).mountScenes(element);
  } catch (error) {
    patch(element, h("p.banner.bad", {}, "The scenes could not be loaded. Reload the page."));
    throw error;
  }
}

listenForCopies(draw);
window.addEventListener("hashchange", route);
document.addEventListener("visibilitychange", draw);
setInterval(draw, REDRAW_MS);
route();
