"""Reconciles a LeaderQuorum. ``quorums/installation.py`` manages the operator's own nodes, in a loop of its own."""

from collections.abc import Sequence
from dataclasses import dataclass

from leaderlease.controller.actions import Action
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.sharing import Sharing
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.jwks import JwksPublisher
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.lists import Lists
from leaderlease.controller.kube.queue import QueueKey
from leaderlease.controller.kube.resource import LEADER_QUORUM, Json
from leaderlease.controller.kube.settings import Settings
from leaderlease.controller.kube.specs import quorum_spec
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.kube.watches import Watches
from leaderlease.controller.leases.failures import failed_condition, refused_status_events
from leaderlease.controller.pki.expiry import Expiry
from leaderlease.controller.quorums.installation import Installation
from leaderlease.controller.quorums.own_quorum import own_quorum_actions
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from leaderlease.controller.writer import Writer, Writes


@dataclass(eq=False, repr=False)
class QuorumReconciler:
    """Applies the operator's own LeaderQuorum, and writes the status of every LeaderQuorum."""

    settings: Settings
    api: Api
    cache: Cache
    watchers: Watchers
    leadership: Leadership
    writer: Writer
    installation: Installation
    jwks: JwksPublisher
    sharing: Sharing
    own_checks: Sequence[Expiry | Lists | Watches]
    """The parts whose problems appear on the operator's own LeaderQuorum."""

    async def reconcile(self, name: str, writes: Writes) -> None:
        """Reconcile a LeaderQuorum.

        Raises:
            LeaderLeaseError: A read failed, or another operator replica is the leader.
        """
        actions: list[Action] = []
        try:
            actions = await self._plan_own_quorum(name)
            await writes.apply(actions)
        finally:
            writes.plan(actions, status_of=LEADER_QUORUM)
            body = self.cache.get(LEADER_QUORUM, "", name)
            if body is not None and (reports := self._plan_status(name, body)):
                actions += reports
                await writes.apply(reports)
                await writes.apply(refused_status_events(body, self.writer.failures(writes.key), now_text()))
            writes.plan(actions)
        await writes.repeat_events()

    async def _plan_own_quorum(self, name: str) -> list[Action]:
        wanted = self.settings.own_quorum
        if wanted is None or wanted["metadata"]["name"] != name:
            return []
        found = self.cache.get(LEADER_QUORUM, "", name)
        watcher = self.watchers.get(name)
        if watcher is not None and list(watcher.endpoints) == wanted["spec"].get("endpoints"):
            wanted = {**wanted, "spec": {**wanted["spec"], "endpoints": list(watcher.member_endpoints)}}
        return await own_quorum_actions(self.api, wanted, found, is_leading=self.leadership.is_held)

    def _plan_status(self, name: str, body: Json) -> list[Action]:
        watcher = self.watchers.get(name)
        if watcher is None:
            return []
        found = [failed_condition(self.writer.failures_shown_on(QueueKey.quorum(name))), self.jwks.problem(name)]
        found.append(self.sharing.check(name))
        if name == self.settings.lease_quorum:
            found += [part.problem() for part in self.own_checks]
        problems = [one for one in found if one is not None]
        nodes = self.installation.nodes_of(name)
        recovery = self.installation.recovery_of(name)
        return plan_quorum(body, quorum_spec(body), watcher.settled_view, now_text(), *nodes, problems, recovery)
