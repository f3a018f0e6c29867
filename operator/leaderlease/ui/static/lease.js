// One lease: the answer of `why`, its jobs or the owners of its shards, its candidates and its terms.

import { badge, h, patch, sentence, table } from "./dom.js";
import { addressOf } from "./format.js";
import { isTroubled, jobTable, jobsOf } from "./jobs.js";
import { Poll } from "./poll.js";
import { terms } from "./timeline.js";

const PERIOD_MS = 500;
const TONES = { Held: "good", Waiting: "quiet" };
const SOUND = ["Held", "Healthy", "Free", "JobSucceeded"];

export class LeasePane {
  #store;
  #poll;
  #name = "";
  #answer = null;
  #copied = "";
  #jobFilter = "";

  constructor(element, store, onChange) {
    this.element = element;
    this.#store = store;
    this.#poll = new Poll({
      address: () => `/api/why?name=${encodeURIComponent(this.#name)}`,
      take: (answer, isOk) => {
        this.#answer = { ...answer, jobs: jobsOf(answer) };
        // A name that is invalid stays so.
        if (!isOk) this.#poll.stop();
      },
      periodMs: PERIOD_MS,
      onChange,
    });
    element.addEventListener("click", (event) => {
      if (event.target.matches(".copy")) this.#copy();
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
    this.#copied = "";
    this.#jobFilter = "";
    this.element.hidden = !name;
    this.element.scrollTop = 0;
    if (name) this.#poll.start();
    else this.#poll.stop();
  }

  draw() {
    if (!this.#name) return;
    const { explanation, error, is_current, jobs } = this.#answer ?? {};
    const { phase } = this.#store;
    const isContradicted = SOUND.includes(explanation?.reason) && ["unavailable", "unreachable"].includes(phase);
    const isCurrent = Boolean(is_current) && this.#poll.contact === "fresh" && phase !== "offline" && !isContradicted;
    // Each part keeps its place, so that a part that appears does not take the focus from a later one.
    const parts = explanation
      ? [this.#verdict(explanation, jobs, isCurrent), jobTable(jobs, this.#jobFilter, isCurrent),
        shards(this.#store.leases.get(this.#name), phase === "live"),
        candidates(explanation, isCurrent), terms(explanation, isCurrent),
        explanation.notes.map((note) => h("p.note", {}, sentence(note)))]
      : [error ? h("p.verdict.bad", {}, sentence(error)) : h("p.muted", {}, "Waiting for the answer…")];
    patch(this.element,
      h("div.lease-head", {},
        h("h2", { id: "lease-name" }, this.#name),
        h("a.button", { href: "#/leases", "aria-keyshortcuts": "Escape" }, "Close")),
      parts.map((part) => h("div.lease-part", {}, part)));
  }

  #verdict({ reason, message, advice, command }, jobs, isCurrent) {
    const isSound = SOUND.includes(reason) && !jobs.some(isTroubled);
    const tone = !isCurrent ? "quiet" : isSound ? "good" : "warn";
    const shownAdvice = command && advice.endsWith(command) ? advice.slice(0, -command.length).trimEnd() : advice;
    return h(`div.verdict.${tone}`, {},
      h("p.reason", { role: "status" }, badge(tone, isCurrent ? reason : "Out of date")),
      h("p.message", {}, !isCurrent && "The last answer was: ", message),
      h("p.advice", {}, sentence(shownAdvice)),
      command && h("div.command", {},
        h("code", {}, command),
        h("button.button.copy", { type: "button", "aria-live": "polite" }, this.#copied === command ? "Copied" : "Copy")));
  }

  async #copy() {
    const { command } = this.#answer.explanation;
    try {
      await navigator.clipboard.writeText(command);
      this.#copied = command;
      this.draw();
    } catch {
      // The browser denies the clipboard. The reader can still copy the selection.
      getSelection().selectAllChildren(this.element.querySelector(".command code"));
    }
  }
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
  const rows = explanation.candidates.map(({ name, reason, message }) =>
    h("tr", {},
      h("th.identity", { scope: "row" }, h("bdi", {}, name)),
      h("td", {}, isCurrent ? badge(TONES[reason] ?? "warn", reason) : badge("quiet", "Unknown")),
      h("td.wraps.muted", {}, isCurrent && message)));
  return [h("h3", {}, "Candidates"), table("Candidates", ["Candidate", "State", "Details"], rows)];
}
