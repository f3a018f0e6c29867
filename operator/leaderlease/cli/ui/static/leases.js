// The view "Leases": the filters, the list, and one open lease beside it.

import { copyable } from "./command.js";
import { badge, h, patch, shortened } from "./dom.js";
import { NOTHING, addressOf, asOf, count, plural, since, span } from "./format.js";
import { describeTroubles } from "./jobs.js";
import { LeasePane, STALLS } from "./lease.js";
import { List } from "./list.js";

const FILTERS = [
  ["All", () => true],
  ["Held", (lease) => lease.holder !== "" || lease.parts?.held > 0],
  ["No leader", (lease) => (lease.parts ? lacksOwners(lease.parts) : lease.holder === "" && !lease.jobs)],
  ["Never held", (lease) => lease.term === 0 && !lease.parts && !lease.jobs],
  ["Paused", (lease) => lease.mode === "Paused"],
  ["With failed jobs", hasFailedJobs],
];
const OWNERS_MAX = 16;
// The pods of a workload differ in their last five characters.
const OWNER_FRONT_CHARS = 4;
const OWNER_TAIL_CHARS = 7;
const PARTS_MAX = 3;
const MODES = { Paused: "Paused", ObserveOnly: "Observe only" };
const LEASE_NAME = /^[^/\s]+\/[^/\s]+(\/.+)?$/s;

export class LeasesView {
  #store;
  #view = document.getElementById("leases");
  #grid = document.getElementById("list");
  #text = document.getElementById("filter-text");
  #states = document.getElementById("filter-state");
  #list;
  #pane;
  #shown = [];
  #filteredAt = null;
  #openName = "";
  #isRevealed = true;

  constructor(store, onChange) {
    this.#store = store;
    this.#pane = new LeasePane(document.getElementById("lease"), store, onChange);
    this.#list = new List(this.#grid, {
      head: () => head(store.phase === "live"),
      cells: (lease) => cells(this.#pane.agreeing(lease), store.phase === "live", store.liveAt),
      isOpen: (lease) => lease.name === this.#openName,
      open: (name) => (location.hash = addressOf(name)),
    });
    this.#states.append(...FILTERS.map(([label], index) =>
      h("label", {},
        h("input", { type: "radio", name: "state", value: index, checked: index === 0 }),
        h("span", {}, label, " ", h("span.count")))));
    document.getElementById("filters").addEventListener("input", () => {
      this.#filteredAt = null;
      this.#list.rewind();
      this.draw();
    });
    document.addEventListener("keydown", (event) => this.#onKey(event));
  }

  /** Opens the named lease, or closes the open one if the name is empty. */
  open(name) {
    const hadFocus = this.#pane.element.contains(document.activeElement);
    if (name === this.#openName) return;
    this.#openName = name;
    this.#isRevealed = !name;
    this.#view.classList.toggle("has-lease", name !== "");
    this.#pane.open(name);
    // In a narrow window, the lease takes the place of the list.
    if (name && !this.#grid.offsetParent) this.#pane.element.focus();
    if (!name && hadFocus) this.#grid.focus();
  }

  draw() {
    if (this.#filteredAt !== this.#store.version) this.#filter();
    this.#isRevealed ||= this.#grid.offsetParent !== null && this.#list.reveal(this.#openName);
    this.#list.draw();
    patch(document.getElementById("list-empty"), this.#firstStep());
    patch(document.getElementById("list-foot"), this.#foot());
    this.#pane.draw();
  }

  #filter() {
    const words = this.#text.value.toLowerCase().split(/\s+/).filter(Boolean);
    const matching = this.#store.sorted.filter((lease) => words.every((word) => lease.text.includes(word)));
    const groups = FILTERS.map(([, test]) => matching.filter(test));
    this.#states.querySelectorAll(".count").forEach((element, index) => patch(element, count(groups[index].length)));
    this.#list.items = this.#shown = groups[this.#states.querySelector(":checked").value];
    // The last filter appears only if it finds something, so that it catches the eye.
    const failures = this.#states.lastChild;
    failures.classList.toggle("bad", groups.at(-1).length > 0);
    failures.hidden = !groups.at(-1).length && !failures.control.checked;
    this.#grid.classList.toggle("has-failed-jobs", groups.at(-1).length > 0);
    const highest = matching.reduce((term, lease) => Math.max(term, lease.term), 0);
    this.#grid.style.setProperty("--term-digits", String(highest).length);
    this.#grid.classList.toggle("has-long-states", matching.some((lease) => lease.parts || lease.is_disconnected || lease.mode));
    this.#filteredAt = this.#store.version;
  }

  #firstStep() {
    const { leases, phase, state } = this.#store;
    if (leases.size || phase !== "live") return null;
    const { advice, command } = state.first_step;
    return [h("h2", {}, "There are no leases yet"), h("p.muted", {}, advice), copyable(command)];
  }

  /** The text of the filter if it is the name of a lease that no row stands for, such as a key, or else "". */
  get #unlistedName() {
    const typed = this.#text.value.trim();
    return !this.#shown.length && LEASE_NAME.test(typed) && !this.#store.leases.has(typed) ? typed : "";
  }

  /** The full names of the jobs and held keys that the filter matches better than their set, the shortest first. */
  get #matchingParts() {
    const typed = this.#text.value.trim().toLowerCase();
    if (!typed) return [];
    const sets = this.#shown.filter(({ name }) => !name.includes(typed));
    const found = sets.flatMap(({ partNames }) => partNames.filter((name) => name.toLowerCase().includes(typed)));
    return found.sort((a, b) => a.length - b.length);
  }

  /** Says where the text of the filter may be the key of a set, because a row stands for its whole set. */
  #partsHint() {
    const links = (names) => names.slice(0, PARTS_MAX).map((name, index) =>
      [index > 0 && ", ", h("a", { href: addressOf(name) }, name)]);
    const parts = this.#matchingParts;
    const more = parts.length > PARTS_MAX && ` and ${count(parts.length - PARTS_MAX)} more`;
    if (parts.length) return ["Open ", links(parts), more];
    const typed = this.#text.value.trim();
    if (this.#shown.length || !typed || this.#unlistedName) return null;
    const keys = this.#store.sorted.filter((lease) => lease.parts?.shards === 0).map(({ name }) => `${name}/${typed}`);
    return keys.length > 0 && ["To open a key, type its full name, such as ", links(keys)];
  }

  #foot() {
    const { leases, phase, state } = this.#store;
    const typed = this.#unlistedName;
    let summary = `${count(this.#shown.length)} of ${plural(leases.size, "lease")}.`;
    if (!leases.size && phase !== "live") summary = "No leases have been read.";
    else if (this.#shown.length === leases.size) summary = `${plural(leases.size, "lease")}.`;
    return [
      h("p", {}, summary, " ", state?.leases_note, " ", this.#partsHint(),
        typed && h("a", { href: addressOf(typed) }, `Ask ${typed.split("/").length > 2 ? "who" : "why nobody"} holds ${typed}`)),
      h("p.keys", {}, h("kbd", {}, "/"), " filter ", h("kbd", {}, "↑"), h("kbd", {}, "↓"), " move ",
        h("kbd", {}, "Enter"), " open ", h("kbd", {}, "Esc"), " close"),
    ];
  }

  #onKey(event) {
    if (this.#view.hidden || event.altKey || event.ctrlKey || event.metaKey) return;
    const isTyping = event.target === this.#text;
    const isInField = event.target.type === "search";
    // After a load, or a click on a text, no control has the focus.
    const isOutside = event.target.matches(event.key === "Enter" ? "body, h1" : "body, h1, #list-foot, .top a");
    if (isOutside && this.#grid.offsetParent) this.#list.onKey(event);
    if (event.key === "/" && !isInField) this.#selectFilter();
    else if (isTyping && event.key === "Enter") this.#openTyped(event);
    else if (isTyping && event.key === "ArrowDown") this.#grid.focus();
    else if (event.key === "Escape" && this.#openName && !(isInField && event.target.value)) location.hash = "#/leases";
    else return;
    event.preventDefault();
  }

  #selectFilter() {
    this.#text.focus();
    this.#text.select();
  }

  /** Opens the lease whose full name is in the filter, or the job or key with that name, or else the first match. */
  #openTyped(event) {
    const typed = this.#text.value.trim();
    const isFull = this.#unlistedName || this.#store.leases.has(typed);
    const name = isFull ? typed : this.#matchingParts.find((part) => `/${part}`.endsWith(`/${typed}`));
    if (name) {
      this.#grid.focus();
      location.hash = addressOf(name);
    } else {
      this.#list.onKey(event);
    }
  }
}

function head(isLive) {
  const holder = isLive ? "Holder" : "Last known holder";
  const titles = {
    name: "Lease", state: "State", holder, term: "Term", age: isLive ? "For" : "As of", waiting: "Waiting",
    duration: "Duration",
  };
  return Object.entries(titles).map(([kind, title]) => h(`div.${kind}`, { role: "columnheader" }, title));
}

function cells(lease, isLive, liveAt) {
  const duration = lease.duration_ms === null ? "permanent" : lease.duration_ms ? span(lease.duration_ms) : NOTHING;
  const contents = {
    name: [h("a", { href: addressOf(lease.name), tabindex: -1 }, shortened(lease.name)),
      lease.duration_ms === null && h("span.permanent", {}, duration)],
    state: isLive ? stateOf(lease) : badge("quiet", "Unknown"),
    holder: lease.holder ? shortened(lease.holder) : h("span.muted", {}, NOTHING),
    term: lease.term || NOTHING,
    age: isLive && lease.since_ms ? since(lease.since_ms) : NOTHING,
    waiting: isLive && lease.waiting.length ? h("span", { title: lease.waiting.join("\n") }, lease.waiting.length) : NOTHING,
    duration,
    ...(lease.parts && { holder: owners(lease.parts), term: NOTHING, age: NOTHING }),
    ...(!isLive && (lease.holder || lease.parts?.held) && { age: asOf(lease.parts ?? lease, liveAt) ?? "unknown" }),
  };
  return Object.entries(contents).map(([kind, content]) => h(`div.${kind}`, { role: "gridcell" }, content));
}

/** Returns the name of one of several owners, which share a cell. */
function abbreviated(name) {
  const characters = [...name];
  if (characters.length <= OWNER_FRONT_CHARS + OWNER_TAIL_CHARS + 1) return name;
  return [...characters.slice(0, OWNER_FRONT_CHARS), "…", ...characters.slice(-OWNER_TAIL_CHARS)].join("");
}

function owners({ owners, held }) {
  if (!owners.length) return h("span.muted", {}, NOTHING);
  if (owners.length === 1) return shortened(owners[0][0]);
  const first = owners.slice(0, OWNERS_MAX);
  const rest = held - first.reduce((sum, [, number]) => sum + number, 0);
  const all = rest ? [...first, ["others", rest]] : first;
  const title = all.map(([name, number]) => `${name} (${count(number)})`).join("\n");
  return h("span", { title }, all.map(([name, number], index) =>
    h("span", {}, index > 0 && ", ", h("bdi", {}, abbreviated(name)), ` (${count(number)})`)));
}

function lacksOwners({ shards, held }) {
  return held !== null && held < shards;
}

function hasFailedJobs({ jobs }) {
  return jobs !== null && jobs.failed + jobs.unfinished + jobs.ahead > 0;
}

function stateOfJobs(jobs) {
  const text = describeTroubles(jobs);
  if (!text) return badge("good", plural(jobs.total, "job"));
  return h("span", { title: text }, badge(jobs.failed ? "bad" : "warn", text));
}

function stateOfSet({ parts, mode }) {
  const { shards, held, has_more, stall } = parts;
  if (mode) return badge("quiet", MODES[mode]);
  if (stall) return badge("warn", STALLS[stall]);
  if (held === null) return badge("quiet", shards ? plural(shards, "shard") : "Keys");
  if (shards) return badge(lacksOwners(parts) ? "warn" : "good", `${held}/${shards} owned`);
  return badge("good", has_more ? `${count(held)}+ keys` : `${plural(held, "key")} held`);
}

function stateOf(lease) {
  const isBetweenRuns = lease.jobs && !(lease.holder || lease.parts?.held || lease.mode || lease.is_in_lock_delay);
  if (isBetweenRuns || hasFailedJobs(lease)) return stateOfJobs(lease.jobs);
  if (lease.parts) return stateOfSet(lease);
  if (lease.is_disconnected) return badge("warn", "Held, no session");
  if (lease.holder) return badge("good", lease.mode ? `Held, ${MODES[lease.mode].toLowerCase()}` : "Held");
  if (lease.mode) return badge("quiet", MODES[lease.mode]);
  if (lease.is_in_lock_delay) return badge("warn", "Lock delay");
  return badge("warn", lease.term ? "Vacant" : "Never held");
}
