// A program with the strictest settings of TypeScript. It is compiled, but never run.
import { eachShard, every, leader, LockedError, shardOf, whileLeader, withLock, withSlot } from "leaderlease";
import type { Lease } from "leaderlease";

declare function write(term: number, signal: AbortSignal): Promise<string>;
declare const signal: AbortSignal | undefined;

async function work({ term, signal, check, remainingMs }: Lease): Promise<string> {
  check(remainingMs() / 2);
  return await write(term, signal);
}

await whileLeader(work, { lease: "reports", signal, logger: console });
await eachShard("queues", async ({ shard, shardCount }) => shardOf("item", shardCount) === shard);
await every("5m", "jobs/report", (run) => run.tick.getTime() + run.attempt, { atMostOnce: true, signal });
(await leader()) satisfies string | null;
(await withSlot("jobs/exports", 3, ({ slot }) => slot)) satisfies number;
try {
  (await withLock("jobs/upload-42", work, { waitMs: 0 })) satisfies string;
} catch (error) {
  if (error instanceof LockedError) error.status satisfies number;
}

// @ts-expect-error The result has the type of the work's result.
(await withLock("jobs/upload-42", work)) satisfies number;
// @ts-expect-error There may be no leader.
(await leader()) satisfies string;
// @ts-expect-error The option is called waitMs.
await withLock("jobs/upload-42", work, { wait: 0 });
