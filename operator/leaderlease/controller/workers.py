"""Takes keys from the work queue, and passes each one to its reconciler.

A key only says that an object may have changed, so the reconciler checks its full state. Every replica watches, but
only the one that may write reconciles; the others can stand in. A failure for one key does not affect other keys.
"""

import asyncio
import logging
import time
from functools import partial
from typing import Final

from leaderlease.base.log_fields import about
from leaderlease.controller.apply import NotLeading
from leaderlease.controller.kube.queue import QueueKey, Subject
from leaderlease.controller.wiring import Replica
from leaderlease.errors import LeaderLeaseError

WORKERS: Final = 8
"""Number of objects reconciled concurrently."""

logger = logging.getLogger("leaderlease.operator")


async def work(replica: Replica) -> None:
    """Run one worker until cancelled."""
    await replica.queue.work(partial(_reconcile, replica))


async def _run_pass(replica: Replica, key: QueueKey, *, may_write: bool) -> float | None:
    with replica.writer.reconciling(key) as writes:
        match key.subject:
            case Subject.LEASE if not may_write:
                return await replica.stand_in.reconcile(key, writes)
            case Subject.LEASE:
                return await replica.leases.reconcile((key.namespace, key.name), writes)
            case Subject.QUORUM:
                await replica.quorums.reconcile(key.name, writes)
            case Subject.POD:
                await replica.pods.reconcile(key.namespace, key.name, writes)
            case Subject.ROLE:
                await replica.pods.reconcile_role(key.namespace, key.name, writes)
    return None


async def _reconcile(replica: Replica, key: QueueKey) -> float | None:
    """Run a pass, and record its result. Return the minimum retry delay in seconds, or None if no retry is needed."""
    subject, namespace, name = key
    await asyncio.sleep(replica.api.pause_s)
    if (rest_s := replica.api.pause_s) > 0:
        return rest_s
    # Unless a standby must route traffic, the key is dropped. It is queued again when its namespace is listed, or this
    # replica may write.
    may_write = replica.leadership.can_write_status()
    if not replica.lists.is_listed(namespace) or not (may_write or replica.stand_in.is_needed(key)):
        return None
    began = time.perf_counter()
    try:
        pause_s = await _run_pass(replica, key, may_write=may_write)
        outcome = "error" if replica.writer.failures(key) else "ok" if pause_s is None else "again"
        result = outcome if may_write else "not_leading"
    except NotLeading:
        result, pause_s = "not_leading", None if may_write else 0.0
    except LeaderLeaseError as error:
        result, pause_s = "error", 0.0
        logger.warning("%s/%s: %s", namespace, name, error, extra=about(key.lease_name))
    except Exception:
        result, pause_s = "bug", 1.0
        logger.exception("could not reconcile %s/%s", namespace, name, extra=about(key.lease_name))
    if (next_s := replica.writer.next_s(key)) is not None:
        replica.queue.add_later(key, next_s)
    replica.metrics.reconciles.labels(subject, "ending" if replica.writer.is_ending(namespace) else result).inc()
    replica.metrics.seconds.labels(subject).observe(time.perf_counter() - began)
    return pause_s
