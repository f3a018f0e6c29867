"""Runs the steps for each LeaderLease with ``replaces``, in a task of its own.

- A task ends before its next request if this replica is no longer active, or the namespace is no longer listed. It
  keeps nothing that its successor needs.
- The condition reports a failure only if it repeats. It never reports an outage of the API server, because that report
  could only be written afterwards.
"""

import asyncio
import contextlib
import logging
import secrets
from dataclasses import dataclass
from typing import Final

from leaderlease.base.backoff import doubled
from leaderlease.base.log_fields import about
from leaderlease.controller.actions import Post
from leaderlease.controller.apply import NotLeading
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache, Key
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.lists import Lists
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.specs import LeaseSpec, is_gone
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.seals.requests import Requests
from leaderlease.controller.seals.steps import RECHECK_S, START, State, Step, advance
from leaderlease.controller.seals.values import (
    Answer,
    Declared,
    ReadDeclaration,
    Rest,
    StepFailed,
    Verdict,
    View,
    WriteDeclaration,
)
from leaderlease.controller.seals.views import view_of
from leaderlease.controller.writer import Writer
from leaderlease.wire.session import Spec
from leaderlease.wire.spec import closed

RETRY_FIRST_S: Final = 0.25
"""The pause after a failed round. It doubles up to ``RECHECK_S``."""
FAILURES_REPORTED: Final = 3
"""The number of consecutive failed rounds after which the condition reports the failure."""
ROUND_PAUSE_S: Final = 0.05
"""The shortest pause between two rounds."""
EVENT_KEY_BYTES: Final = 4

logger = logging.getLogger("leaderlease.operator.seal")


class Migration:
    """The task of one LeaderLease, and what it has found.

    Attributes:
        verdict: What the condition ``Sealed`` should say, or None until the first round knows.
        declare_error: Why the declaration could not be read or written, if the last attempt failed.
        declared: The declaration, as the task has last read or written it.
        failures: The number of consecutive rounds that failed.
        began_with: The view at the start of the latest round.
        changed: Set to begin the next round at once.
    """

    def __init__(self, uid: str) -> None:
        self.uid = uid
        self.verdict: Verdict | None = None
        self.declare_error = ""
        self.declared: Spec | None = None
        self.failures = 0
        self.began_with: View | None = None
        self.changed = asyncio.Event()
        self.task: asyncio.Task[None] | None = None

    @property
    def keeps_failing(self) -> bool:
        """Whether enough rounds have failed for the condition to report it."""
        return self.failures >= FAILURES_REPORTED


@dataclass(eq=False, repr=False)
class Seals:
    """Starts and wakes the task of each LeaderLease with ``replaces``."""

    settings: Settings
    api: Api
    cache: Cache
    queue: Queue[QueueKey]
    watchers: Watchers
    leadership: Leadership
    lists: Lists
    writer: Writer

    def __post_init__(self) -> None:
        self._running: dict[Key, Migration] = {}

    def check(self, key: Key, body: Json, spec: LeaseSpec) -> Migration | None:
        """Start or wake the task of a LeaderLease, and return it. Return None if it needs none here."""
        uid = body["metadata"]["uid"]
        view = self._view(key, uid)
        if view is None:
            self.stop(key)
            return None
        migration = self._running.get(key)
        if migration is None or migration.uid != uid:
            self.stop(key)
            migration = self._running[key] = Migration(uid)
            migration.task = asyncio.create_task(self._run(key, spec.quorum, migration), name=f"seal {view.name}")
        elif view != migration.began_with or self._is_redeclared(spec.quorum, view, migration):
            migration.changed.set()
        return migration

    def stop(self, key: Key) -> None:
        """End the task of a LeaderLease, if it has one."""
        migration = self._running.pop(key, None)
        if migration is not None and migration.task is not None:
            migration.task.cancel()

    async def close(self) -> None:
        """End all tasks."""
        tasks = [one.task for one in self._running.values() if one.task is not None]
        for key in list(self._running):
            self.stop(key)
        await asyncio.gather(*tasks, return_exceptions=True)

    def _is_redeclared(self, quorum: str, view: View, migration: Migration) -> bool:
        """Return whether another writer, or a new era, has changed the declaration since the last round."""
        watcher = self.watchers.get(quorum)
        is_known = watcher is not None and watcher.declared is not None and not migration.declare_error
        return is_known and watcher is not None and (watcher.declared or {}).get(view.name) != migration.declared

    def _view(self, key: Key, uid: str) -> View | None:
        namespace, _ = key
        entry = self.cache.lease(key)
        may_write = self.leadership.is_held and self.lists.is_listed(namespace)
        if entry is None or entry.spec is None or not entry.spec.replaces or not may_write:
            return None
        if entry.body["metadata"]["uid"] != uid or is_gone(entry.body):
            return None
        watcher = self.watchers.get(entry.spec.quorum)
        if watcher is not None and watcher.marks.other_cluster("/".join(key)):
            return None
        pods = self.cache.pods_of(key, entry.spec)
        return view_of(entry.body, entry.spec, pods=pods, allowed=self.settings.allow_replace)

    async def _run(self, key: Key, quorum: str, migration: Migration) -> None:
        requests = Requests(
            self.api,
            self.cache,
            self.watchers,
            uid=migration.uid,
            pod_selector=self.settings.pod_selector,
            quorum=quorum,
            view=lambda: self._view(key, migration.uid),
        )
        try:
            while (pause_s := await self._run_round(key, migration, requests)) is not None:
                await asyncio.sleep(max(ROUND_PAUSE_S, self.api.pause_s))
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await migration.changed.wait()
        except Exception:
            logger.exception("%s/%s: could not check the seal", *key, extra=about("/".join(key)))
            await asyncio.sleep(RECHECK_S)
        finally:
            if self._running.get(key) is migration:
                del self._running[key]
                self.queue.add(QueueKey.lease(*key))

    async def _run_round(self, key: Key, migration: Migration, requests: Requests) -> float | None:
        """Run one round: send each request that ``steps.advance`` returns, and pass it the answer, until it rests.

        The view is taken from the cache again after each answer. There is none once this replica may not write, or the
        LeaderLease is gone or replaces no Lease, or another cluster has declared the lease.

        Returns: The pause until the next round, or None if there is no view and the task must end.
        """
        # ``check`` sets the event during a reconciliation. A change from now on sets it again, and ends the next pause.
        is_awaited = migration.changed.is_set()
        migration.changed.clear()
        view = migration.began_with = self._view(key, migration.uid)
        state = START
        while view is not None:
            if isinstance(state.request, Rest):
                if is_awaited:  # the reconciler writes no status while it waits for the declaration
                    self.queue.add(QueueKey.lease(*key))
                return self._end_round(key, migration, state.request, state.verdict)
            self._report(key, migration, state.verdict)
            answer = await requests.answer(state.request, view)
            await self._note(key, migration, state, answer, view)
            if (view := self._view(key, migration.uid)) is not None:
                state = advance(state, answer, view)
        return None

    def _end_round(self, key: Key, migration: Migration, rest: Rest, verdict: Verdict | None) -> float:
        if rest.failure is None:
            migration.failures = 0
            self._report(key, migration, verdict)
            return rest.seconds
        if rest.failure.is_outage:
            return RECHECK_S
        migration.failures += 1
        if migration.keeps_failing:
            self._report(key, migration, verdict, is_failure=True)
        return doubled(migration.failures - 1, first=RETRY_FIRST_S, longest=RECHECK_S)

    def _report(self, key: Key, migration: Migration, verdict: Verdict | None, *, is_failure: bool = False) -> None:
        # While a failure repeats, the steps before it would change the condition back and forth.
        if verdict is None or verdict == migration.verdict or (migration.keeps_failing and not is_failure):
            return
        migration.verdict = verdict
        name = "/".join(key)
        logger.log(logging.WARNING if is_failure else logging.INFO, "%s: %s", name, verdict.message, extra=about(name))
        self.queue.add(QueueKey.lease(*key))

    async def _note(self, key: Key, migration: Migration, state: State, answer: Answer, view: View) -> None:
        """Tell the reconciler about the declaration, and post an Event for a step that changed the election."""
        if isinstance(state.request, WriteDeclaration | ReadDeclaration):
            before = migration.declared, migration.declare_error
            if isinstance(answer, Declared):
                migration.declared = answer.spec
                if isinstance(state.request, WriteDeclaration) or (answer.spec and closed(answer.spec) == view.wanted):
                    migration.declare_error = ""
            elif isinstance(answer, StepFailed):
                migration.declare_error = answer.message
            if before != (migration.declared, migration.declare_error):
                self.queue.add(QueueKey.lease(*key))
        if isinstance(answer, StepFailed):
            logger.debug("%s: could not %s: %s", view.name, state.step.value, answer.message, extra=about(view.name))
        elif (entry := self.cache.lease(key)) is not None and (news := news_of(state, view, entry.body)) is not None:
            level = logging.WARNING if news["type"] == "Warning" else logging.INFO
            logger.log(level, "%s: %s", view.name, news["note"], extra=about(view.name))
            with contextlib.suppress(NotLeading):
                await self.writer.submit(QueueKey.lease(*key), Post(news))


def news_of(state: State, view: View, body: Json) -> Json | None:
    """Return the Event for a step that has succeeded, or None if the step needs none."""
    lease = f"Lease {view.replaces}"
    kind = "Normal"
    match state.step:
        case Step.IN_SEAL:
            reason, action, note = "Sealed", "Seal", f"sealed {lease}: the API server elects nobody"
        case Step.IN_OPEN:
            reason, action, note = "Opened", "Open", f"the quorum now elects in place of {lease}"
        case Step.OUT_UNSEAL:
            why = state.refusal.message if state.refusal is not None else "the API server elects again"
            reason, action, note = "Unsealed", "Unseal", f"unsealed {lease}: {why}"
        case Step.RESTORE:
            reason, action, kind = "SealRestored", "Seal", "Warning"
            note = f"{lease} had lost its seal, so there may have been two leaders; the operator has sealed it again"
        case _:
            return None
    key = f"{secrets.token_hex(EVENT_KEY_BYTES)}.{reason.lower()}"
    return event(body, reason=reason, action=action, note=note, key=key, now=now_text(), kind=kind)
