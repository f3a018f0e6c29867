/**
 * Runs work as the leader, under a lock or a semaphore, for each shard, or on a schedule.
 *
 * The library speaks only to the LeaderLease sidecar, at `LEADERLEASE_URL` or else at http://127.0.0.1:4040. It installs
 * no signal handler: abort the `signal` of a call to shut down. A lease is released after the work's promise has
 * settled, so the work must await all that it starts. A blocked event loop cannot keep a lease.
 */

/** One term of a lease, lock, slot or shard. You can destructure it. */
export interface Lease {
  /** Rises with each holder. Send it with each write, so that the receiver can reject former holders. */
  readonly term: number;
  /** Aborts before another holder can begin. Pass it to each call. */
  readonly signal: AbortSignal;
  /**
   * Throws, and aborts `signal`, if the work must stop, or if an action of `needMs` could outlast the lease. It reads the
   * clock, so it is right even if the event loop was blocked a moment ago.
   */
  readonly check: (needMs?: number) => void;
  /** For how long no other holder can begin. After an abort, this is the time for cleaning up. */
  readonly remainingMs: () => number;
}

export interface Shard extends Lease {
  readonly shard: number;
  readonly shardCount: number;
}

export interface Slot extends Lease {
  /** Counts from 0. Each slot has its own terms. */
  readonly slot: number;
}

/** One start of a scheduled job. */
export interface Run extends Lease {
  /** The time for which the run was scheduled. It is the same in a takeover, so it can be an idempotency key. */
  readonly tick: Date;
  /** 1, or 2 or 3 in a takeover. */
  readonly attempt: number;
}

/** The console, or a logger such as pino or winston. */
export type Logger = Record<"info" | "warn" | "error", (message: string) => unknown>;

export interface Options {
  /** Ends the call: the work is aborted and awaited, and then its lease is released. */
  signal?: AbortSignal | undefined;
  /** The default is the console. */
  logger?: Logger | undefined;
}

export interface LeaderOptions extends Options {
  /** A lease other than the sidecar's first. */
  lease?: string | undefined;
}

export interface LockOptions extends Options {
  /** Limits the wait for the lock, but not the work. 0 tries once. The default is no limit. */
  waitMs?: number | undefined;
}

export interface JobOptions extends Options {
  /** The zone of a cron expression, such as "Europe/Berlin". */
  timezone?: string | undefined;
  /** Aborts a run after this time, and records it as failed. */
  timeoutMs?: number | undefined;
  /** How long after its tick a run may start. The default is until the next tick. */
  maxDelayMs?: number | undefined;
  /** Prevents the takeover of a run that has started. */
  atMostOnce?: boolean | undefined;
  /** How long a run may go on after `signal` has aborted. The default is 20 s. */
  graceMs?: number | undefined;
}

/**
 * Runs `work` in each term in which this pod leads, and resolves after `signal` has aborted. If the work ends without an
 * abort, the call releases the lease, and resolves or rejects as the work did.
 */
export function whileLeader(work: (lease: Lease) => PromiseLike<unknown>, options?: LeaderOptions): Promise<void>;

/**
 * Runs `work` for each shard of the set that this pod owns, and again in each new term. It ends like `whileLeader`: if one
 * work ends without an abort, all are aborted.
 */
export function eachShard(name: string, work: (shard: Shard) => PromiseLike<unknown>, options?: Options): Promise<void>;

/** Returns the shard of a key among `count` shards. It is the same in all languages. */
export function shardOf(key: string, count: number): number;

/**
 * Resolves to the leader's identity, or null if none is known. It names this pod only while that leads. The result can be
 * out of date, so use it only for routing.
 */
export function leader(options?: Omit<LeaderOptions, "logger">): Promise<string | null>;

/**
 * Waits for a key such as "jobs/report-42", runs `work`, releases the key, and resolves to the work's result. It rejects
 * with `LeaseLostError` if the lock has ended before the work. Locks are not reentrant.
 */
export function withLock<T>(name: string, work: (lease: Lease) => T, options?: LockOptions): Promise<Awaited<T>>;

/** Like `withLock`, but lets up to `limit` callers work at a time. The name is a set of keys, or one key. */
export function withSlot<T>(
  name: string,
  limit: number,
  work: (slot: Slot) => T,
  options?: LockOptions,
): Promise<Awaited<T>>;

/**
 * Runs `work` at each tick, in one of the processes that have this job. The schedule is a cron expression or a length such
 * as "5m", and the name is a key such as "jobs/report".
 *
 * An error of the work is logged, and is the result of its tick. If the work was aborted, or fails after `signal` has
 * aborted, another process takes the tick over. The call resolves after that abort, when the running work has ended.
 */
export function every(schedule: string, name: string, work: (run: Run) => unknown, options?: JobOptions): Promise<void>;

/** The work had to stop, because its lease has ended or is about to. */
export class LeaseLostError extends Error {}

/** The sidecar has refused a request, such as one with a wrong name, limit or schedule. */
export class SidecarError extends Error {
  constructor(message: string, status: number);
  /** The HTTP status of the answer. It is 0 if `LEADERLEASE_URL` is invalid. */
  readonly status: number;
}

/** Others still held the lock, or all slots, after `waitMs`. */
export class LockedError extends SidecarError {}
