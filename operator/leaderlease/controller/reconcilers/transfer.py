"""The step of a pass that answers a LeaderLease's request for a handover. ``leases/transfer.py`` has the rules."""

import asyncio
from dataclasses import dataclass
from typing import Final

from leaderlease.controller.actions import Action
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.watcher import QuorumWatcher, Watchers
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.resource import LEADER_LEASE, Json
from leaderlease.controller.leases import transfer
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.transfer import Answer, Outcome, Request
from leaderlease.controller.writer import WriteFailed, Writes
from leaderlease.errors import LeaderLeaseError, LeaseRefused, NotHolder

UNREMOVED_MAX: Final = 256
"""Maximum number of LeaderLeases for which an unfinished removal is remembered."""
NOT_TRIED: Final = Answer(Outcome.FAILED, "was not tried, because its removal was slow or has failed; ask again")


@dataclass(eq=False, repr=False)
class TransferRequests:
    """Removes a request, asks the nodes once, and posts the answer. Only the active replica does so."""

    api: Api
    cache: Cache
    watchers: Watchers
    leadership: Leadership

    def __post_init__(self) -> None:
        self._unremoved: dict[str, Json] = {}
        """The LeaderLeases, by UID, whose request may still vanish without an answer."""

    async def answer(self, seen: Observed, writes: Writes) -> list[Action]:
        """Answer the request, if there is one. Return the write that the plan must keep, so that its backoff lasts.

        Raises:
            LeaderLeaseError: The LeaderLease could not be read, or another replica has become active.
        """
        metadata = seen.body["metadata"]
        if transfer.is_early(seen) or not self.leadership.is_held:
            return []
        if transfer.annotation(seen.body) is None:
            if (body := self._unremoved.pop(metadata["uid"], None)) is not None:
                await writes.apply([transfer.report(body, NOT_TRIED, seen.now)])
            return []
        # The cache drops managedFields. If it is behind, the newer version causes another pass.
        found = await self.api.get(LEADER_LEASE, metadata["namespace"], metadata["name"])
        if found is None or not self.leadership.is_held:
            return []
        if found["metadata"]["resourceVersion"] != metadata["resourceVersion"]:
            self.cache.put(LEADER_LEASE, found)
            return []
        decision = transfer.decide(seen, transfer.requested_ms(found))
        removal = transfer.removal(seen.body)
        try:
            await writes.require([removal])
        except WriteFailed:
            if len(self._unremoved) >= UNREMOVED_MAX:
                del self._unremoved[next(iter(self._unremoved))]
            self._unremoved[metadata["uid"]] = seen.body
            # After a conflict the removal is due at once, but the newer version needs a decision of its own.
            return [] if writes.due([removal]) else [removal]
        self._unremoved.pop(metadata["uid"], None)
        if self.leadership.is_held:  # otherwise the writer may have skipped the removal
            answer = await self._ask(seen, decision) if isinstance(decision, Request) else decision
            await writes.apply([transfer.report(seen.body, answer, seen.now)])
        return []

    async def _ask(self, seen: Observed, request: Request) -> Answer:
        watcher = self.watchers.get(seen.spec.quorum)
        if watcher is None:
            return Answer(Outcome.FAILED, f"needs the quorum {seen.spec.quorum!r}, which was deleted")
        try:
            async with asyncio.timeout(transfer.ASK_TIMEOUT_S):
                return await _ask_nodes(watcher, seen.name, request)
        except (LeaseRefused, NotHolder) as error:
            return Answer(Outcome.REFUSED, str(error))
        except (LeaderLeaseError, TimeoutError) as error:
            return Answer(Outcome.FAILED, f"the holder may have been asked: {str(error) or 'no answer in time'}")


async def _ask_nodes(watcher: QuorumWatcher, name: str, request: Request) -> Answer:
    """Ask the holder to step down, unless the successor does not wait."""
    try:
        await watcher.step_down(name, request.successor, request.term, needs_successor=True)
    except LeaseRefused:
        # The nodes also refuse a successor that waits but is not ready. Some pods become ready only as the leader.
        waiting = await watcher.waiting(name)
        if not (request.successor in waiting if request.successor else waiting):
            note = f"needs a successor that waits for the lease; waiting: {', '.join(waiting) or 'nobody'}"
            return Answer(Outcome.NO_SUCCESSOR, note)
        await watcher.step_down(name, request.successor, request.term, needs_successor=False)
    return Answer(Outcome.REQUESTED, f"the holder was asked to step down for {request.successor or 'any candidate'}")
