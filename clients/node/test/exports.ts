// index.d.ts hides index.js from the compiler. So tsc compares this list with the first, and Node.js with the second.
import assert from "node:assert/strict";
import * as library from "leaderlease";
import { every } from "../src/jobs.js";
import { LeaseLostError } from "../src/lease.js";
import { withLock, withSlot } from "../src/locks.js";
import { LockedError, SidecarError } from "../src/sidecar.js";
import { eachShard, leader, shardOf, whileLeader } from "../src/terms.js";

const implemented = {
  eachShard,
  every,
  leader,
  LeaseLostError,
  LockedError,
  shardOf,
  SidecarError,
  whileLeader,
  withLock,
  withSlot,
} satisfies typeof library;

assert.deepEqual({ ...library }, implemented);
