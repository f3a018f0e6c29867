"""Executes the operator's writes independently of each other, and tracks failed writes.

A reconciler writes in one pass, ``with writer.reconciling(key) as writes``. The key names the object on whose behalf it
writes. Two parts bypass the writer, and retry by themselves. ``seals`` needs the answer to each request for its next
step, and must read again after a failure. ``connections.reporter`` writes while its replica may not use the writer,
because its writes decide which replica may.

- Each write has its own backoff. With one for each LeaderLease, a new leader would wait for an old refusal.
- Callers wait only briefly for a write, because an admission webhook can delay it by 30 s. A slow write continues in
  the background, and its key is requeued when it finishes. The same object is not written again until then.
- In a namespace with slow writes, the wait is shorter and concurrent writes are limited, so that one namespace cannot
  occupy all workers or connections.
- A failure is remembered for as long as the write is still needed. Each Event is planned only once, so rejected Events
  are stored here for retry.
- Nothing is created for objects in a terminating namespace. These objects are tracked by UID, so that a new namespace
  with the same name is not delayed.
- A status update or Event that could not reach the API server is retried. The failure is not reported, because the
  report could only be delivered after the problem was resolved.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.base.log_fields import about
from leaderlease.controller import attempts
from leaderlease.controller.actions import Action, Apply, PatchStatus, Post, QuorumAction, changed_field
from leaderlease.controller.apply import Applier, NotLeading
from leaderlease.controller.attempts import Attempts, Failure, Target, target_of
from leaderlease.controller.kube.apiserver import CONFLICT, ApiError
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.conditions import Reason
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import Kind
from leaderlease.errors import LeaderLeaseError

PATIENCE_S: Final = 2.0
"""How long a caller waits for a write. After that, the write is reported as unanswered."""
PATIENCE_SHORT_S: Final = 0.2
"""How long a caller waits for a write that has failed before, or in a namespace with slow writes."""
SLOW_MAX: Final = 4
"""Maximum number of concurrent slow writes per kind and namespace. Further writes wait."""
EVENTS_MAX: Final = 10
"""Maximum number of rejected Events stored for retry per queue key. The oldest Event is dropped first."""
ENDING_S: Final = 30.0
"""How long to suspend object creation in a namespace after the API server reports it as terminating."""
UNANSWERED: Final = "no answer yet; an admission webhook may be slow"

logger = logging.getLogger("leaderlease.operator.apply")


class WriteFailed(LeaderLeaseError):
    """Raised when a prerequisite write has failed or is waiting to be retried."""


class _Running(msgspec.Struct):
    """A write in progress.

    Attributes:
        is_slow: Whether the caller has stopped waiting, leaving the write to finish in the background.
    """

    task: asyncio.Task[None]
    began_s: float
    is_slow: bool = False


@dataclass(eq=False, repr=False)
class Writer:
    """Executes the operator's writes and decides when to retry those that fail.

    Args:
        own_quorum: The operator's LeaderQuorum, whose status shows the failures that no other status can show.
        nodes_due: Set to check the operator's own nodes at once.
    """

    applier: Applier
    cache: Cache
    queue: Queue[QueueKey]
    own_quorum: QueueKey
    nodes_due: asyncio.Event

    def __post_init__(self) -> None:
        self._known: dict[QueueKey, dict[Target, Attempts]] = {}
        self._running: dict[Target, _Running] = {}
        self._waiting: dict[QueueKey, set[Target]] = {}
        """For each queue key, the pending writes that are slow or are blocked by other slow writes."""
        self._failing: set[QueueKey] = set()
        self._ending: dict[str, float] = {}
        """The uids of objects in terminating namespaces, each with the time at which the entry expires."""
        self._swept_s = time.monotonic()

    # --- writing ---------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def reconciling(self, key: QueueKey) -> Iterator[Writes]:
        """Run one pass over an object. Unless it raises, forget the failed writes that it has not asked for again."""
        writes = Writes(self, key)
        yield writes
        self.keep(key, writes.wanted)

    async def submit(self, key: QueueKey, action: Action) -> None:
        """Execute one action. A background task may call this outside a pass; the next pass retries a rejected Event.

        Raises:
            NotLeading: Another operator replica is the leader.
            WriteFailed: An action other than an Event did not complete.
        """
        target = target_of(action)
        is_due = self.is_due(key, action)
        if not isinstance(action, QuorumAction):
            await self.write(key, action)
        elif is_due:
            await self._start(key, action, None)  # a change of members takes long, and has its own timeout
        if isinstance(action, Post):
            return
        if target in self._waiting.get(key, ()):
            raise WriteFailed(f"{target.kind} {target.name}: {UNANSWERED}")
        known = self._known.get(key, {}).get(target)
        if known is not None and (known.failed or (known.reason and not is_due)):
            raise WriteFailed(known.message or f"{target.kind} {target.name} was modified concurrently")

    # --- only for ``Writes`` -------------------------------------------------------------------------------

    def is_due(self, key: QueueKey, action: Action) -> bool:
        """Return whether an action may be attempted now."""
        target = target_of(action)
        now_s = time.monotonic()
        if not self.applier.permits(action) or self._ending.get(_owner_uid(action), 0.0) > now_s:
            return False
        if not attempts.is_due(self._known.get(key, {}).get(target), action, now_s):
            return False
        if target in self._running or len(self._find_slow_writes(target.namespace, target.kind)) >= SLOW_MAX:
            self._waiting.setdefault(key, set()).add(target)
            return False
        return True

    async def write(self, key: QueueKey, action: Action) -> None:
        """Attempt an action if it is due. A failed write is recorded instead of raising an error."""
        target = target_of(action)
        known = self._known.get(key, {}).get(target)
        if not self.is_due(key, action):
            if isinstance(action, Post) and known is None and target in self._waiting.get(key, ()):
                self._record(key, Attempts(action, time.monotonic(), failed=1))
            return
        is_doubtful = (known is not None and known.reason) or self._find_slow_writes(target.namespace)
        await self._start(key, action, PATIENCE_SHORT_S if is_doubtful else PATIENCE_S)

    def keep(self, key: QueueKey, wanted: set[Target]) -> None:
        """Clear the failures of an object, except for the writes in ``wanted``."""
        now_s = time.monotonic()
        for target, known in list(self._known.get(key, {}).items()):
            is_unwanted = known.failed and target not in wanted and not isinstance(known.action, Post)
            if is_unwanted or attempts.is_forgotten(known, now_s):
                self.forget(key, target)
        if not (waiting := self._waiting.pop(key, set())):
            return
        if left := {target for target in waiting if target in wanted or target.verb == Post.__name__}:
            self._waiting[key] = left

    def forget(self, key: QueueKey, target: Target) -> None:
        """Clear what is known about one write."""
        known = self._known.get(key, {}).pop(target, None)
        self._waiting.get(key, set()).discard(target)
        self._index(key)
        if known is not None and known.reason:
            self._queue_statuses(key)

    def refused_events(self, key: QueueKey) -> list[Attempts]:
        """Return the Events that wait for a retry, oldest first."""
        return [one for one in self._known.get(key, {}).values() if one.failed and isinstance(one.action, Post)]

    # --- failures --------------------------------------------------------------------------------------------

    def failures(self, key: QueueKey) -> list[Failure]:
        """Return the writes for an object that failed or did not receive a response in time."""
        found = {
            target: Failure(target, known.reason, known.message)
            for target, known in self._known.get(key, {}).items()
            if known.reason
        }
        for target in self._waiting.get(key, ()):
            if target not in found and self._unanswered_at_s(target) <= time.monotonic():
                found[target] = Failure(target, Reason.NO_ANSWER, UNANSWERED)
        return list(found.values())

    def failures_shown_on(self, shown: QueueKey) -> Iterator[Failure]:
        """Yield the failures that the status of an object reports.

        A LeaderLease reports the failed writes for itself and its pods. The operator's LeaderQuorum reports the others,
        such as a rejected status update.
        """
        for key in sorted(one for one in {*self._failing, *self._waiting} if shown.namespace in ("", one.namespace)):
            showing = self._find_status_object(key)
            for failure in self.failures(key):
                if failure.target.verb != PatchStatus.__name__:
                    if showing == shown:
                        yield failure
                elif shown == self.own_quorum and key != shown:
                    yield failure

    def is_ending(self, namespace: str) -> bool:
        """Return whether a namespace is known to be terminating."""
        now_s = time.monotonic()
        return bool(self._ending) and any(self._ending.get(uid, 0.0) > now_s for uid in self.cache.uids(namespace))

    def next_s(self, key: QueueKey) -> float | None:
        """Return the seconds until a queue key's failed writes should be rechecked, or None if it has none."""
        now_s = time.monotonic()
        times = [at_s for at_s in self._check_times(key, now_s) if at_s < float("inf")]
        return max(0.0, min(times) - now_s) if times else None

    def end_pauses(self) -> None:
        """Reset the backoff of all failed writes. Called when the API server or a quorum becomes available again."""
        for key in self._failing:
            for target, known in self._known[key].items():
                if known.failed:
                    self._known[key][target] = replace(known, due_s=0.0, failed=1)

    def reset(self) -> None:
        """Cancel slow writes and clear the tracked attempts. Called when this replica gains or loses leadership."""
        for running in self._running.values():
            if running.is_slow:
                running.task.cancel()
        for remembered in (self._known, self._waiting, self._failing):
            remembered.clear()

    # --- internals -------------------------------------------------------------------------------------------

    def _find_status_object(self, key: QueueKey) -> QueueKey:
        if key.subject is Subject.POD:
            pod = self.cache.pod(key.namespace, key.name)
            key = QueueKey.lease(key.namespace, self.cache.owner_of(pod) if pod is not None else "")
        is_lease = key.subject is Subject.LEASE and key.name in self.cache.lease_names(key.namespace)
        return key if is_lease or key.subject is Subject.QUORUM else self.own_quorum

    def _queue_statuses(self, key: QueueKey) -> None:
        self.queue.add(self._find_status_object(key))
        self.queue.add(self.own_quorum)

    async def _start(self, key: QueueKey, action: Action, patience_s: float | None) -> None:
        target = target_of(action)
        self._waiting.get(key, set()).discard(target)
        running = _Running(asyncio.create_task(self._attempt(key, action)), time.monotonic())
        self._running[target] = running
        running.task.add_done_callback(lambda _: self._on_done(target))
        try:
            done, _ = await asyncio.wait([running.task], timeout=patience_s)
        except asyncio.CancelledError:
            running.task.cancel()
            raise
        if not done:
            running.is_slow = True
            self._waiting.setdefault(key, set()).add(target)
            self._queue_statuses(key)

    def _on_done(self, target: Target) -> None:
        del self._running[target]
        for key, waiting in list(self._waiting.items()):
            released = {one for one in waiting if (one.namespace, one.kind) == (target.namespace, target.kind)}
            if released:
                if target in released:
                    waiting.remove(target)
                    self._queue_statuses(key)
                if key.subject is Subject.NODES:
                    self.nodes_due.set()
                else:
                    self.queue.add(key, is_urgent=True)

    async def _attempt(self, key: QueueKey, action: Action) -> None:
        target = target_of(action)
        reason: Reason | None = None
        message = ""
        began_s = time.monotonic()
        known = self._known.get(key, {}).get(target)
        try:
            if not self.applier.permits(action):
                return
            if field := changed_field(action, await self.applier.carry_out(action)):
                reason, message = Reason.CHANGED_BY_POLICY, f"an admission policy or webhook changes {field}"
        except NotLeading:
            return
        except ApiError as error:
            if error.is_ending:
                self._note_ending(target.namespace)
                self.forget(key, target)
                return
            if error.status == CONFLICT:
                self._record(key, attempts.after_conflict(known, action, time.monotonic(), str(error)))
                return
            if not error.status and isinstance(action, PatchStatus | Post) and time.monotonic() < began_s + PATIENCE_S:
                self._record(key, attempts.after_failure(known, action, now_s=time.monotonic(), reason="", message=""))
                return
            reason = Reason.REFUSED if error.status else Reason.NO_ANSWER
            message = str(error)
        except LeaderLeaseError as error:
            reason, message = Reason.REFUSED, str(error)
        except Exception as error:
            # A bug. It must not affect other writes.
            logger.exception("could not write %s %s", target.kind, target.name, extra=about(key.lease_name))
            reason, message = Reason.REFUSED, f"internal error: {type(error).__name__}"
        if reason:
            self._record(key, attempts.after_failure(known, action, time.monotonic(), reason, message))
        else:
            self._record(key, attempts.after_success(known, action, time.monotonic()))

    def _record(self, key: QueueKey, known: Attempts) -> None:
        self._sweep()
        target = target_of(known.action)
        all_known = self._known.setdefault(key, {})
        before = all_known.get(target, Attempts(known.action, 0.0))
        all_known[target] = known
        for old in self.refused_events(key)[:-EVENTS_MAX]:
            self.forget(key, target_of(old.action))
        self._index(key)
        if (before.reason, before.message) != (known.reason, known.message):
            if known.reason:
                logger.warning("%s %s: %s", target.kind, target.name, known.message, extra=about(key.lease_name))
            self._queue_statuses(key)

    def _index(self, key: QueueKey) -> None:
        all_known = self._known.get(key, {})
        is_failing = any(known.failed or known.reason for known in all_known.values())
        (self._failing.add if is_failing else self._failing.discard)(key)
        if not all_known:
            self._known.pop(key, None)

    def _sweep(self) -> None:
        """Discard old records of successful writes, to limit memory use for objects that are not reconciled again."""
        now_s = time.monotonic()
        if now_s < self._swept_s + attempts.CALM_S:
            return
        self._swept_s = now_s
        self._ending = {uid: until_s for uid, until_s in self._ending.items() if until_s > now_s}
        for key in self._known.keys() - self._failing:
            if all(attempts.is_forgotten(known, now_s) for known in self._known[key].values()):
                del self._known[key]

    def _find_slow_writes(self, namespace: str, kind: str = "") -> list[_Running]:
        return [
            running
            for target, running in self._running.items()
            if running.is_slow and target.namespace == namespace and kind in ("", target.kind)
        ]

    def _unanswered_at_s(self, target: Target) -> float:
        """Return the time after which a pending write to ``target`` is reported as unanswered."""
        began_s = min(
            (one.began_s for one in self._find_slow_writes(target.namespace, target.kind)), default=float("inf")
        )
        return began_s + PATIENCE_S

    def _check_times(self, key: QueueKey, now_s: float) -> Iterator[float]:
        waiting = self._waiting.get(key, set())
        yield from (at_s for target in waiting if (at_s := self._unanswered_at_s(target)) > now_s)
        for target, known in self._known.get(key, {}).items():
            if target in waiting:
                continue
            if known.failed:
                # If a due write was not attempted, this replica is not currently allowed to make it.
                yield known.due_s if known.due_s > now_s else now_s + PATIENCE_S
            elif known.reason:
                yield known.due_s if known.due_s > now_s else attempts.calm_at_s(known)

    def _note_ending(self, namespace: str) -> None:
        logger.info("namespace %s is terminating: nothing more is created in it", namespace)
        self._ending |= dict.fromkeys(self.cache.uids(namespace), time.monotonic() + ENDING_S)


class Writes:
    """The writes of one pass over an object. Asking for one raises ``NotLeading`` if another replica is the leader."""

    def __init__(self, writer: Writer, key: QueueKey) -> None:
        self._writer = writer
        self.key = key
        self.wanted: set[Target] = set()

    async def apply(self, actions: Iterable[Action]) -> None:
        """Attempt each action that is due. A failure is recorded, and does not stop the others."""
        for action in actions:
            self.want(action)
            await self._writer.write(self.key, action)

    async def require(self, actions: Iterable[Action]) -> None:
        """Execute dependent actions in order. Raise ``WriteFailed`` at the first failure, except that of an Event."""
        for action in actions:
            self.want(action)
            await self._writer.submit(self.key, action)

    def want(self, *actions: Action) -> None:
        """Note that actions are still needed, without attempting them."""
        self.wanted.update(map(target_of, actions))

    def due(self, actions: Iterable[Action]) -> list[Action]:
        """Return the actions that may be attempted now."""
        return [action for action in actions if self._writer.is_due(self.key, action)]

    def plan(self, actions: Iterable[Action], *, status_of: Kind | None = None) -> None:
        """Replace what this pass wants, and forget other failures at once, so that the status does not show them.

        Args:
            status_of: The kind of the object, if its status is not planned yet. A failure to write it is then kept.
        """
        self.wanted = set(map(target_of, actions))
        if status_of is not None:
            self.wanted.add(Target(PatchStatus.__name__, status_of.name, self.key.namespace, self.key.name))
        self._writer.keep(self.key, self.wanted)

    async def repeat_events(self) -> None:
        """Retry the rejected Events whose retry delay is over."""
        await self.apply(known.action for known in self._writer.refused_events(self.key))

    def drop_events(self) -> None:
        """Stop retrying the rejected Events, because the object is deleted."""
        for known in self._writer.refused_events(self.key):
            self._writer.forget(self.key, target_of(known.action))


def _owner_uid(action: Action) -> str:
    """Return the UID of the object that an Event is about, or the UID of an applied object's owner.

    Return an empty string in all other cases.
    """
    if isinstance(action, Post):
        return str(action.body["regarding"]["uid"])
    owners = action.body["metadata"].get("ownerReferences") if isinstance(action, Apply) else None
    return str(owners[0]["uid"]) if owners else ""
