"""Executes the operator's writes independently of each other, and tracks failed writes.

In this module, ``subject`` is the work queue key of the object on whose behalf a write is made.

Rule 1: callers wait only briefly for a write, because an admission webhook can delay it by 30 s. A slow write continues
        in the background, and its subject is requeued when it finishes. The same object is not written again until
        then.
Rule 2: in a namespace with slow writes, the wait is shorter and concurrent writes are limited, so that one namespace
        cannot occupy all workers or connections.
Rule 3: a failure is remembered for as long as the write is still needed. Each Event is planned only once, so rejected
        Events are stored here for retry.
Rule 4: nothing is created for objects in a terminating namespace. These objects are tracked by UID, so that a new
        namespace with the same name is not delayed.
Rule 5: a status update or Event that could not reach the API server is retried. The failure is not reported, because
        the report could only be delivered after the problem was resolved.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.controller import attempts
from leaderlease.controller.actions import Action, Apply, PatchStatus, Post, QuorumAction, changed_field
from leaderlease.controller.apply import NotLeading
from leaderlease.controller.attempts import Attempts, Failure, Target, target_of
from leaderlease.controller.kube.apiserver import CONFLICT, ApiError
from leaderlease.controller.kube.queue import QueueKey
from leaderlease.controller.kube.resource import Json
from leaderlease.errors import LeaderLeaseError
from leaderlease.log_fields import about

PATIENCE_S: Final = 2.0
"""How long a caller waits for a write. After that, the write is reported as unanswered."""
PATIENCE_SHORT_S: Final = 0.2
"""How long a caller waits for a write that has failed before, or in a namespace with slow writes."""
SLOW_MAX: Final = 4
"""Maximum number of concurrent slow writes per kind and namespace. Further writes wait."""
EVENTS_MAX: Final = 10
"""Maximum number of rejected Events stored for retry per queue key. The oldest Event is dropped first."""
ENDING_S: Final = 30.0
"""How long to suspend object creation in a namespace after the API server reports it as terminating (rule 4)."""
UNANSWERED: Final = "no answer yet; an admission webhook may be slow"

logger = logging.getLogger("leaderlease.operator.apply")


class WriteFailed(LeaderLeaseError):
    """Raised when a prerequisite write has failed or is waiting to be retried."""


class _Running(msgspec.Struct):
    """A write in progress.

    Attributes:
        is_slow: Whether the caller has stopped waiting, leaving the write to finish in the background.
    """

    task: "asyncio.Task[None]"
    began_s: float
    is_slow: bool = False


class Writer:
    """Executes the operator's writes and decides when to retry those that fail.

    Args:
        carry_out: Executes one action and returns the object from the API server's response, if any.
        permits: Returns whether this replica may execute an action. Raises ``NotLeading`` if it may not write at all.
        uids: Returns the UIDs of the LeaderLeases and pods in a namespace.

    Attributes:
        on_change: Called with a queue key when its recorded failures change.
        on_end: Called with a queue key when a slow write that it was waiting for finishes.
    """

    def __init__(
        self,
        carry_out: Callable[[Action], Awaitable[Json | None]],
        permits: Callable[[Action], bool],
        uids: Callable[[str], Iterable[str]],
    ) -> None:
        self._carry_out = carry_out
        self._permits = permits
        self._uids = uids
        self.on_change: Callable[[QueueKey], None] = lambda subject: None
        self.on_end: Callable[[QueueKey], None] = lambda subject: None
        self._known: dict[QueueKey, dict[Target, Attempts]] = {}
        self._running: dict[Target, _Running] = {}
        self._waiting: dict[QueueKey, set[Target]] = {}
        """For each queue key, the pending writes that are slow or are blocked by other slow writes."""
        self._failing: set[QueueKey] = set()
        self._required: dict[QueueKey, set[Target]] = {}
        self._ending: dict[str, float] = {}
        """The uids of objects in terminating namespaces, each with the time at which the entry expires (rule 4)."""
        self._swept_s = time.monotonic()

    # --- writing ---------------------------------------------------------------------------------------------

    def is_due(self, subject: QueueKey, action: Action) -> bool:
        """Return whether an action may be attempted now.

        Raises:
            NotLeading: Another operator replica is the leader.
        """
        target = target_of(action)
        now_s = time.monotonic()
        if not self._permits(action) or self._ending.get(_owner_uid(action), 0.0) > now_s:
            return False
        if not attempts.is_due(self._known.get(subject, {}).get(target), action, now_s):
            return False
        if target in self._running or len(self._find_slow_writes(target.namespace, target.kind)) >= SLOW_MAX:
            self._waiting.setdefault(subject, set()).add(target)
            return False
        return True

    async def write(self, subject: QueueKey, action: Action) -> None:
        """Attempt an action if it is due. A failed write is recorded instead of raising an error.

        Raises:
            NotLeading: Another operator replica is the leader.
        """
        target = target_of(action)
        known = self._known.get(subject, {}).get(target)
        if not self.is_due(subject, action):
            if isinstance(action, Post) and known is None and target in self._waiting.get(subject, ()):
                self._record(subject, Attempts(action, time.monotonic(), failed=1))
            return
        is_doubtful = (known is not None and known.reason) or self._find_slow_writes(target.namespace)
        await self._start(subject, action, PATIENCE_SHORT_S if is_doubtful else PATIENCE_S)

    async def require(self, subject: QueueKey, actions: Sequence[Action]) -> None:
        """Execute dependent actions in order. Call :meth:`conclude` at the end of the reconcile pass.

        Raises:
            NotLeading: Another operator replica is the leader.
            WriteFailed: An action other than an Event did not complete, so the remaining actions were skipped.
        """
        for action in actions:
            target = target_of(action)
            self._required.setdefault(subject, set()).add(target)
            is_due = self.is_due(subject, action)
            if not isinstance(action, QuorumAction):
                await self.write(subject, action)
            elif is_due:
                await self._start(subject, action, None)  # a change of members takes long, and has its own timeout
            known = self._known.get(subject, {}).get(target)
            if isinstance(action, Post):
                continue
            if target in self._waiting.get(subject, ()):
                raise WriteFailed(f"{target.kind} {target.name}: {UNANSWERED}")
            if known is not None and (known.failed or (known.reason and not is_due)):
                raise WriteFailed(known.message or f"{target.kind} {target.name} was modified concurrently")

    async def conclude(self, subject: QueueKey, also: Iterable[Target] = ()) -> None:
        """Finish a reconcile pass by clearing obsolete failures and retrying rejected Events.

        A failure is obsolete if its write was not passed to :meth:`require` during this pass.

        Args:
            subject: The queue key of the reconciled object.
            also: Additional writes that are still needed.

        Raises:
            NotLeading: Another operator replica is the leader.
        """
        self.keep(subject, {*self._required.pop(subject, ()), *also})
        await self.repeat_events(subject)

    async def repeat_events(self, subject: QueueKey) -> None:
        """Retry posting the rejected Events for the queue key ``subject`` once their retry delay is over (rule 3).

        Raises:
            NotLeading: Another operator replica is the leader.
        """
        for known in self._refused_events(subject):
            await self.write(subject, known.action)

    # --- failures --------------------------------------------------------------------------------------------

    def keep(self, subject: QueueKey, wanted: Iterable[Target]) -> None:
        """Clear the failures recorded for the queue key ``subject``, except for the writes in ``wanted`` (rule 3)."""
        wanted = set(wanted)
        now_s = time.monotonic()
        for target, known in list(self._known.get(subject, {}).items()):
            is_unwanted = known.failed and target not in wanted and not isinstance(known.action, Post)
            if is_unwanted or attempts.is_forgotten(known, now_s):
                self._forget(subject, target)
        if not (waiting := self._waiting.pop(subject, set())):
            return
        if left := {target for target in waiting if target in wanted or target.verb == Post.__name__}:
            self._waiting[subject] = left

    def drop_events(self, subject: QueueKey) -> None:
        """Stop retrying the rejected Events for a deleted object."""
        for known in self._refused_events(subject):
            self._forget(subject, target_of(known.action))

    def failures(self, subject: QueueKey) -> list[Failure]:
        """Return the writes for the queue key ``subject`` that failed or did not receive a response in time."""
        found = {
            target: Failure(target, known.reason, known.message)
            for target, known in self._known.get(subject, {}).items()
            if known.reason
        }
        for target in self._waiting.get(subject, ()):
            if target not in found and self._unanswered_at_s(target) <= time.monotonic():
                found[target] = Failure(target, attempts.NO_ANSWER, UNANSWERED)
        return list(found.values())

    def failing(self) -> set[QueueKey]:
        """Return the queue keys that may have failed writes."""
        return self._failing | self._waiting.keys()

    def is_ending(self, namespace: str) -> bool:
        """Return whether a namespace is known to be terminating (rule 4)."""
        now_s = time.monotonic()
        return bool(self._ending) and any(self._ending.get(uid, 0.0) > now_s for uid in self._uids(namespace))

    def next_s(self, subject: QueueKey) -> float | None:
        """Return the seconds until a queue key's failed writes should be rechecked, or None if it has none."""
        now_s = time.monotonic()
        times = [at_s for at_s in self._check_times(subject, now_s) if at_s < float("inf")]
        return max(0.0, min(times) - now_s) if times else None

    def end_pauses(self) -> None:
        """Reset the backoff of all failed writes. Called when the API server or a quorum becomes available again."""
        for subject in self._failing:
            for target, known in self._known[subject].items():
                if known.failed:
                    self._known[subject][target] = replace(known, due_s=0.0, failed=1)

    def reset(self) -> None:
        """Cancel slow writes and clear the tracked attempts. Called when this replica gains or loses leadership."""
        for running in self._running.values():
            if running.is_slow:
                running.task.cancel()
        for remembered in (self._known, self._waiting, self._failing, self._required):
            remembered.clear()

    # --- internals -------------------------------------------------------------------------------------------

    async def _start(self, subject: QueueKey, action: Action, patience_s: float | None) -> None:
        target = target_of(action)
        self._waiting.get(subject, set()).discard(target)
        running = _Running(asyncio.create_task(self._attempt(subject, action)), time.monotonic())
        self._running[target] = running
        running.task.add_done_callback(lambda _: self._on_done(target))
        try:
            done, _ = await asyncio.wait([running.task], timeout=patience_s)
        except asyncio.CancelledError:
            running.task.cancel()
            raise
        if not done:
            running.is_slow = True
            self._waiting.setdefault(subject, set()).add(target)
            self.on_change(subject)

    def _on_done(self, target: Target) -> None:
        del self._running[target]
        for subject, waiting in list(self._waiting.items()):
            released = {one for one in waiting if (one.namespace, one.kind) == (target.namespace, target.kind)}
            if released:
                if target in released:
                    waiting.remove(target)
                    self.on_change(subject)
                self.on_end(subject)

    async def _attempt(self, subject: QueueKey, action: Action) -> None:
        target = target_of(action)
        reason = ""
        message = ""
        began_s = time.monotonic()
        known = self._known.get(subject, {}).get(target)
        try:
            if not self._permits(action):
                return
            if field := changed_field(action, await self._carry_out(action)):
                reason, message = attempts.CHANGED, f"an admission policy or webhook changes {field}"
        except NotLeading:
            return
        except ApiError as error:
            if error.is_ending:
                self._note_ending(target.namespace)
                self._forget(subject, target)
                return
            if error.status == CONFLICT:
                self._record(subject, attempts.after_conflict(known, action, time.monotonic(), str(error)))
                return
            if not error.status and isinstance(action, PatchStatus | Post) and time.monotonic() < began_s + PATIENCE_S:
                self._record(
                    subject, attempts.after_failure(known, action, now_s=time.monotonic(), reason="", message="")
                )
                return
            reason = attempts.REFUSED if error.status else attempts.NO_ANSWER
            message = str(error)
        except LeaderLeaseError as error:
            reason, message = attempts.REFUSED, str(error)
        except Exception as error:
            # A bug. It must not affect other writes.
            logger.exception("could not write %s %s", target.kind, target.name, extra=about(lease_of(subject)))
            reason, message = attempts.REFUSED, f"internal error: {type(error).__name__}"
        if reason:
            self._record(subject, attempts.after_failure(known, action, time.monotonic(), reason, message))
        else:
            self._record(subject, attempts.after_success(known, action, time.monotonic()))

    def _record(self, subject: QueueKey, known: Attempts) -> None:
        self._sweep()
        target = target_of(known.action)
        all_known = self._known.setdefault(subject, {})
        before = all_known.get(target, Attempts(known.action, 0.0))
        all_known[target] = known
        for old in self._refused_events(subject)[:-EVENTS_MAX]:
            self._forget(subject, target_of(old.action))
        self._index(subject)
        if (before.reason, before.message) != (known.reason, known.message):
            if known.reason:
                logger.warning("%s %s: %s", target.kind, target.name, known.message, extra=about(lease_of(subject)))
            self.on_change(subject)

    def _forget(self, subject: QueueKey, target: Target) -> None:
        known = self._known.get(subject, {}).pop(target, None)
        self._waiting.get(subject, set()).discard(target)
        self._index(subject)
        if known is not None and known.reason:
            self.on_change(subject)

    def _index(self, subject: QueueKey) -> None:
        all_known = self._known.get(subject, {})
        is_failing = any(known.failed or known.reason for known in all_known.values())
        (self._failing.add if is_failing else self._failing.discard)(subject)
        if not all_known:
            self._known.pop(subject, None)

    def _sweep(self) -> None:
        """Discard old records of successful writes, to limit memory use for objects that are not reconciled again."""
        now_s = time.monotonic()
        if now_s < self._swept_s + attempts.CALM_S:
            return
        self._swept_s = now_s
        self._ending = {uid: until_s for uid, until_s in self._ending.items() if until_s > now_s}
        for subject in self._known.keys() - self._failing:
            if all(attempts.is_forgotten(known, now_s) for known in self._known[subject].values()):
                del self._known[subject]

    def _refused_events(self, subject: QueueKey) -> list[Attempts]:
        return [one for one in self._known.get(subject, {}).values() if one.failed and isinstance(one.action, Post)]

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

    def _check_times(self, subject: QueueKey, now_s: float) -> Iterator[float]:
        waiting = self._waiting.get(subject, set())
        yield from (at_s for target in waiting if (at_s := self._unanswered_at_s(target)) > now_s)
        for target, known in self._known.get(subject, {}).items():
            if target in waiting:
                continue
            if known.failed:
                # If a due write was not attempted, this replica is not currently allowed to make it.
                yield known.due_s if known.due_s > now_s else now_s + PATIENCE_S
            elif known.reason:
                yield known.due_s if known.due_s > now_s else attempts.calm_at_s(known)

    def _note_ending(self, namespace: str) -> None:
        logger.info("namespace %s is terminating: nothing more is created in it", namespace)
        self._ending |= dict.fromkeys(self._uids(namespace), time.monotonic() + ENDING_S)


def _owner_uid(action: Action) -> str:
    """Return the UID of the object that an Event is about, or the UID of an applied object's owner.

    Return an empty string in all other cases.
    """
    if isinstance(action, Post):
        return str(action.body["regarding"]["uid"])
    owners = action.body["metadata"].get("ownerReferences") if isinstance(action, Apply) else None
    return str(owners[0]["uid"]) if owners else ""


def lease_of(key: QueueKey) -> str:
    """Return the lease of a work queue key, as ``namespace/name``, or an empty string for any other kind of key."""
    kind, namespace, name = key
    return f"{namespace}/{name}" if kind == "lease" else ""
