// Says in the header, and in a banner, whether the page is current.

import { badge, h, patch, sentence } from "./dom.js";
import { clock, plural } from "./format.js";

const PHASES = {
  connecting: { tone: "quiet", label: "Connecting" },
  loading: { tone: "quiet", label: "Loading", title: "The leases could not be read. The page keeps trying." },
  live: { tone: "good", label: "Live" },
  refused: { tone: "warn", label: "No access to leases", title: "These credentials may not list the leases." },
  unavailable: { tone: "bad", label: "No majority", title: "The quorum is not available." },
  unreachable: { tone: "bad", label: "No node answers", title: "No node answers. The page keeps trying." },
  offline: { tone: "bad", label: "Out of date", title: "No server answers at the address of this page." },
};
const OFFLINE = "If the command that serves it has ended, start it again, and open the new address that it prints.";

/** Draws the state. A view that does not show the quorum gets a banner only about the page's own server. */
export function drawStatus(store, { showsQuorum }) {
  const { phase, state } = store;
  const { tone, label, title } = PHASES[phase];
  const health = ["live", "loading", "refused"].includes(phase) ? state.health : null;
  document.body.dataset.phase = phase;
  patch(document.getElementById("pulse"), health && tolerance(health), badge(tone, label));

  const message = phase === "offline" ? OFFLINE : title && state.message;
  const isShown = message && (showsQuorum || phase === "offline");
  const lastLive = showsQuorum && store.liveAt ? ` This page was last current at ${clock(store.liveAt)}.` : "";
  patch(document.getElementById("banner"),
    isShown && h(`div.banner.${tone === "bad" ? "bad" : "warn"}`, {},
      h("p", {}, h("strong", {}, title), lastLive),
      h("p", {}, sentence(message))));
}

function tolerance({ members_healthy, members_total, can_lose, warnings }) {
  // Only the view "Quorum" shows the warnings themselves.
  const hint = warnings.length ? `, ${plural(warnings.length, "warning")}` : "";
  return h(members_healthy < members_total || hint ? "span.tolerance.warn" : "span.tolerance.muted", {},
    `${members_healthy} of ${plural(members_total, "member")}, tolerates ${plural(can_lose, "failure")}${hint}`);
}
