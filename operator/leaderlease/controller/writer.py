"""Carries out each write on its own, and remembers those that failed.

A subject is the queue key for which a write is made.

Rule 1: nobody waits long for a write. An admission webhook can hold one for 30 s, so it continues in the background,
        and its subject is queued when it has ended. The same object is not written again before that.
Rule 2: a namespace with such writes gets less patience, and a bounded number of them, so that it cannot occupy the
        workers or the connections.
Rule 3: a failure is kept while its write is wanted. No later plan repeats an Event, so a refused one is kept here.
Rule 4: nothing is created for the objects of a terminating namespace. They are known by uid, because a new namespace
        with the same name must not wait.
Rule 5: a status or Event that could not reach the API server is repeated, but not reported: that report would arrive
        only when it is no longer true.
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

PATIENCE_S: Final = 2.0
"""How long a caller waits for a write. After that, the write is reported as unanswered."""
PATIENCE_SHORT_S: Final = 0.2
"""The same for a write that has failed before, and in a namespace with slow writes."""
SLOW_MAX: Final = 4
"""Slow writes of one kind in one namespace at which further ones wait."""
EVENTS_MAX: Final = 10
"""Refused Events that are kept for one subject; the oldest is dropped."""
ENDING_S: Final = 30.0
"""How long rule 4 holds after a refusal."""
UNANSWERED: Final = "no answer yet; an admission webhook may be slow"

logger = logging.getLogger("leaderlease.operator.apply")


class WriteFailed(LeaderLeaseError):
    """A write that further steps depend on has failed, or waits for its next attempt."""


class _Running(msgspec.Struct):
    """A write that has not ended.

    Attributes:
        is_slow: Its caller no longer waits for it.
    """

    task: "asyncio.Task[None]"
    began_s: float
    is_slow: bool = False


class Writer:
    """Decides when each write is tried.

    Args:
        carry_out: Carries out one action, and returns the object that the API server answered with, if any.
        permits: Whether this replica may carry out an action; raises ``NotLeading`` if it may carry out none.
        uids: Returns the uids of the LeaderLeases and pods of a namespace.

    Attributes:
        on_change: Called with a subject whose failures have changed.
        on_end: Called with a subject that waits for a slow write, when that has ended.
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
        """The wanted writes of each subject that are slow, or wait for slow ones."""
        self._failing: set[QueueKey] = set()
        self._required: dict[QueueKey, set[Target]] = {}
        self._ending: dict[str, float] = {}
        """The uids of rule 4, each with the time until which it holds."""
        self._swept_s = time.monotonic()

    # --- writing ---------------------------------------------------------------------------------------------

    def is_due(self, subject: QueueKey, action: Action) -> bool:
        """Return whether an action may be tried now.

        Raises:
            NotLeading: Another replica writes.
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
        """Try an action if it is due. A failure is remembered, not raised.

        Raises:
            NotLeading: Another replica writes.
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
        """Carry out actions that depend on each other, in their order. End the round with :meth:`conclude`.

        Raises:
            NotLeading: Another replica writes.
            WriteFailed: An action other than an Event is not done, so the rest was not tried.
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
        """End a round: forget the failures that :meth:`require` was not asked for again, and repeat refused Events.

        Args:
            subject: Whose round it is.
            also: Further writes that are still wanted.

        Raises:
            NotLeading: Another replica writes.
        """
        self.keep(subject, {*self._required.pop(subject, ()), *also})
        await self.repeat_events(subject)

    async def repeat_events(self, subject: QueueKey) -> None:
        """Try the refused Events of a subject again, if they are due (rule 3); raises as :meth:`write`."""
        for known in self._refused_events(subject):
            await self.write(subject, known.action)

    # --- failures --------------------------------------------------------------------------------------------

    def keep(self, subject: QueueKey, wanted: Iterable[Target]) -> None:
        """Forget the failures of writes that are no longer wanted (rule 3)."""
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
        """Forget the refused Events about an object that was deleted."""
        for known in self._refused_events(subject):
            self._forget(subject, target_of(known.action))

    def failures(self, subject: QueueKey) -> list[Failure]:
        """Return the writes of a subject that have failed, or have not been answered in time."""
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
        """Return the subjects that may have failures."""
        return self._failing | self._waiting.keys()

    def is_ending(self, namespace: str) -> bool:
        """Return whether a namespace is known to be terminating (rule 4)."""
        now_s = time.monotonic()
        return bool(self._ending) and any(self._ending.get(uid, 0.0) > now_s for uid in self._uids(namespace))

    def next_s(self, subject: QueueKey) -> float | None:
        """Return the seconds until the failures of a subject need another check; None if it has none."""
        now_s = time.monotonic()
        times = [at_s for at_s in self._check_times(subject, now_s) if at_s < float("inf")]
        return max(0.0, min(times) - now_s) if times else None

    def end_pauses(self) -> None:
        """Let all failed writes be tried at once: the API server or a quorum is back."""
        for subject in self._failing:
            for target, known in self._known[subject].items():
                if known.failed:
                    self._known[subject][target] = replace(known, due_s=0.0, failed=1)

    def reset(self) -> None:
        """Cancel the slow writes and forget everything: this replica starts or stops writing."""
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
            logger.exception("%s %s: cannot be written", target.kind, target.name)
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
                logger.warning("%s %s: %s", target.kind, target.name, known.message)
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
        """Bound the memory: forget the successful writes of subjects that were not checked again."""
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
        """Return from when a waiting write is reported."""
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
                # A write that is due and was not tried is one that this replica may not make now.
                yield known.due_s if known.due_s > now_s else now_s + PATIENCE_S
            elif known.reason:
                yield known.due_s if known.due_s > now_s else attempts.calm_at_s(known)

    def _note_ending(self, namespace: str) -> None:
        logger.info("namespace %s is terminating: nothing more is created in it", namespace)
        self._ending |= dict.fromkeys(self._uids(namespace), time.monotonic() + ENDING_S)


def _owner_uid(action: Action) -> str:
    """Return the uid of the object for which an action may create another; empty if it creates none."""
    if isinstance(action, Post):
        return str(action.body["regarding"]["uid"])
    owners = action.body["metadata"].get("ownerReferences") if isinstance(action, Apply) else None
    return str(owners[0]["uid"]) if owners else ""
