// One lease: the answer of `why`, its jobs, its held keys or the owners of its shards, its candidates and its terms.

import { copyable } from "./command.js";
import { badge, h, patch, sentence, table } from "./dom.js";
import { NOTHING, addressOf, asOf, clock, count, since } from "./format.js";
import { jobTable, jobsOf, troubles } from "./jobs.js";
import { Poll } from "./poll.js";
import { terms } from "./timeline.js";

const PERIOD_MS = 500;
const TONES = { Held: "good", Waiting: "quiet" };
/** The reasons for which nobody works on shards that have an owner, each with its words in the list. */
export const STALLS = { OwnerSilent: "Owner silent", DrainStuck: "Drain stuck", LockDelay: "Lock delay" };
const SOUND = ["Held", "Healthy", "Free", "JobSucceeded", "JobAdded"];

export class LeasePane {
  #store;
  #poll;
  #name = "";
  #answer = null;
  #jobFilter = "";

  constructor(element, store, onChange) {
    this.element = element;
    this.#store = store;
    this.#poll = new Poll({
      address: () => `api/why?name=${encodeURIComponent(this.#name)}`,
      take: (answer, isOk) => {
        this.#answer = { ...answer, jobs: jobsOf(answer) };
        // A name that is invalid stays so.
        if (!isOk) this.#poll.stop();
      },
      periodMs: PERIOD_MS,
      onChange,
    });
    element.addEventListener("input", (event) => {
      this.#jobFilter = event.target.value;
      this.draw();
    });
  }

  /** Shows the named lease, or nothing if the name is empty. */
  open(name) {
    this.#name = name;
    this.#answer = null;
    this.#jobFilter = "";
    this.element.hidden = !name;
    this.element.scrollTop = 0;
    if (name) this.#poll.start();
    else this.#poll.stop();
  }

  /** Returns a row with the trouble that the pane shows, because the list may be read up to a minute later. */
  agreeing(lease) {
    const { explanation, is_current } = this.#answer ?? {};
    if (lease.name !== this.#name || !explanation || !is_current) return lease;
    const stall = explanation.reason in STALLS ? explanation.reason : "";
    return { ...lease, is_disconnected: explanation.is_connected === false, parts: lease.parts && { ...lease.parts, stall } };
  }

  draw() {
    if (!this.#name) return;
    const { error, is_current, at_ms, jobs } = this.#answer ?? {};
    const lease = this.#store.leases.get(this.#name);
    let explanation = this.#answer?.explanation;
    // The server may still have an answer from before the page was closed.
    if (!is_current && (explanation?.last_held ?? explanation)?.term < lease?.term) explanation = null;
    const { phase } = this.#store;
    const isContradicted = SOUND.includes(explanation?.reason) && ["unavailable", "unreachable"].includes(phase);
    const isCurrent = Boolean(is_current) && this.#poll.contact === "fresh" && phase !== "offline" && !isContradicted;
    const [namespace, set, key] = this.#name.split("/");
    const isKey = key !== undefined && this.#store.leases.get(`${namespace}/${set}`)?.parts?.shards === 0;
    // Between two runs of a job, or two uses of a key, nobody is meant to lead.
    const idleTitle = explanation?.job || explanation?.added_jobs[this.#name] ? "Not running" : isKey ? "Free" : "";
    // Each part keeps its place, so that a part that appears does not take the focus from a later one.
    const parts = explanation
      ? [verdict(explanation, jobs, isCurrent, at_ms), jobTable(jobs, this.#jobFilter, isCurrent),
        keys(lease, phase === "live"), shards(lease, phase === "live"),
        candidates(explanation, isCurrent), terms(explanation, isCurrent, idleTitle),
        explanation.notes.map((note) => h("p.note", {}, sentence(note)))]
      : [error ? h("p.verdict.bad", {}, sentence(error)) : h("p.muted", {}, "Waiting for the answer…")];
    patch(this.element,
      h("div.lease-head", {},
        h("h2", { id: "lease-name" }, this.#name),
        h("a.button", { href: "#/leases", "aria-keyshortcuts": "Escape" }, "Close")),
      [lastKnown(lease, explanation, this.#store), ...parts].map((part) => h("div.lease-part", {}, part)));
  }
}

/** Names the holder that the list has, while no node can. */
function lastKnown(lease, explanation, { phase, liveAt }) {
  if (!["unavailable", "unreachable"].includes(phase) || !lease?.holder || explanation?.last_held) return null;
  return h("p", {}, "The last known holder is ", h("bdi", {}, lease.holder),
    `, term ${lease.term}, as of ${asOf(lease, liveAt) ?? "an unknown time"}.`);
}

function verdict({ reason, message, advice, command, is_connected }, jobs, isCurrent, atMs) {
  const trouble = is_connected === false ? "Held, no session" : reason === "JobsFailing" && troubles(jobs);
  const tone = !isCurrent ? "quiet" : SOUND.includes(reason) && !trouble ? "good" : "warn";
  const shownAdvice = command && advice.endsWith(command) ? advice.slice(0, -command.length).trimEnd() : advice;
  return h(`div.verdict.${tone}`, {},
    h("p.reason", { role: "status" }, badge(tone, isCurrent ? trouble || reason : "Out of date")),
    h("p.message", {}, !isCurrent && `The last answer, at ${clock(atMs)}, was: `, message),
    h("p.advice", {}, sentence(shownAdvice)),
    command && copyable(command));
}

function keys(lease, isLive) {
  if (!lease?.parts?.keys.length) return null;
  const { keys: shown, held } = lease.parts;
  const rows = shown.map(({ key, holder, term, since_ms }) =>
    h("tr", {},
      h("th.key", { scope: "row" }, h("a", { href: addressOf(`${lease.name}/${key}`) }, key)),
      h("td.identity", {}, h("bdi", {}, holder)),
      h("td.number", {}, term),
      h("td.number", {}, isLive && since_ms ? since(since_ms) : NOTHING)));
  const title = isLive ? "Held keys" : "Last known keys";
  return [
    h("h3", {}, title),
    held > shown.length &&
      h("p.note", {}, `The first ${shown.length} of ${count(held)}. To open another, type its full name into the filter.`),
    table(title, ["Key", "Holder", ["Term", "number"], ["For", "number"]], rows),
  ];
}

function shards(lease, isLive) {
  if (!lease?.parts?.by_shard.length) return null;
  const links = new Map([...lease.parts.by_shard].sort().map((owner) => [owner, []]));
  lease.parts.by_shard.forEach((owner, shard) =>
    links.get(owner).push(h("a", { href: addressOf(`${lease.name}/${shard}`) }, shard), " "));
  const rows = [...links].map(([owner, owned]) =>
    h("tr", {},
      h("th.identity", { scope: "row" }, owner ? h("bdi", {}, owner) : badge("warn", "No owner")),
      h("td.wraps.shards", {}, owned)));
  const title = isLive ? "Owners" : "Last known owners";
  return [h("h3", {}, title), table(title, ["Owner", "Shards"], rows)];
}

function candidates(explanation, isCurrent) {
  if (!explanation.candidates.length) return null;
  const tones = explanation.is_connected === false ? { ...TONES, Held: "warn" } : TONES;
  const rows = explanation.candidates.map(({ name, reason, message }) =>
    h("tr", {},
      h("th.identity", { scope: "row" }, h("bdi", {}, name)),
      h("td", {}, isCurrent ? badge(tones[reason] ?? "warn", reason) : badge("quiet", "Unknown")),
      h("td.wraps.muted", {}, isCurrent && message)));
  return [h("h3", {}, "Candidates"), table("Candidates", ["Candidate", "State", "Details"], rows)];
}
