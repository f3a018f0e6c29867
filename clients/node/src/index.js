export { every } from "./jobs.js";
export { LeaseLostError } from "./lease.js";
export { withLock, withSlot } from "./locks.js";
export { LockedError, SidecarError } from "./sidecar.js";
export { eachShard, leader, shardOf, whileLeader } from "./terms.js";
