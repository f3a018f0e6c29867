// This tab's copy of the server's state.

import { Poll } from "./poll.js";

const PERIOD_MS = 500;
// The server leaves these values out.
const DEFAULTS = { holder: "", term: 0, since_ms: 0, duration_ms: 0, mode: "", is_in_lock_delay: false,
  parts: null, jobs: null, waiting: [], is_disconnected: false, seen_ms: 0 };

export class Store {
  #poll;
  #cursor = "";
  #sorted = null;

  /** The server's last answer, or null. */
  state = null;
  /** The leases by name. */
  leases = new Map();
  /** Changes whenever a lease does. */
  version = 0;
  /** When the holders were last known to be current, or 0. */
  liveAt = 0;

  constructor(onChange) {
    this.#poll = new Poll({
      address: () => `api/state?cursor=${encodeURIComponent(this.#cursor)}`,
      take: (state) => this.#take(state),
      periodMs: PERIOD_MS,
      onChange,
    });
    this.#poll.start();
  }

  /** The server's phase, or "offline" if the server does not answer. Holders are current only if it is "live". */
  get phase() {
    return { fresh: this.state?.phase, waiting: "connecting", lost: "offline" }[this.#poll.contact];
  }

  /** The leases, sorted by name. */
  get sorted() {
    this.#sorted ??= [...this.leases.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
    return this.#sorted;
  }

  #take(state) {
    const { cursor, is_first, has_more, rows, removed } = state.leases;
    if (is_first) this.leases.clear();
    if (is_first || removed.length) this.#sorted = null;
    for (const name of removed) this.leases.delete(name);
    for (const row of rows) this.#put(row);
    if (is_first || rows.length || removed.length) this.version += 1;
    if (!has_more) this.liveAt = state.current_at_ms;
    this.#cursor = cursor;
    // Until the last batch has arrived, some of the rows are missing or old.
    const isLoading = has_more && (is_first || this.state.phase !== "live");
    this.state = isLoading && state.phase === "live" ? { ...state, phase: "loading" } : state;
    return has_more;
  }

  #put(row) {
    const lease = { ...DEFAULTS, ...row };
    // A leader from before the name became a set continues, and must stay in sight.
    if (lease.holder) lease.parts = null;
    const owners = lease.parts?.owners.map(([name]) => name) ?? [];
    const keys = lease.parts ? [...lease.parts.job_keys, ...lease.parts.keys.map(({ key }) => key)] : [];
    lease.partNames = [...new Set(keys)].map((key) => `${lease.name}/${key}`);
    lease.text = [lease.name, lease.holder, ...owners, ...lease.waiting, ...lease.partNames].join("\n").toLowerCase();
    const known = this.leases.get(lease.name);
    if (known) {
      Object.assign(known, lease);
    } else {
      this.leases.set(lease.name, lease);
      this.#sorted = null;
    }
  }
}
