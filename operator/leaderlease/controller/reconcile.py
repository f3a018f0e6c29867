"""Reconciles one object: observe, plan, apply.

Rule 1: for all changed leases, the writes that traffic and candidates wait for come first. Reports of the changes
        follow when nothing urgent is left: the loss of a host moves 200 leases at a time.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from leaderlease.controller.actions import Action, Label, Post
from leaderlease.controller.apiserver import Api, ApiError
from leaderlease.controller.apply import NotLeading
from leaderlease.controller.cache import Cache, Key
from leaderlease.controller.conditions import Condition
from leaderlease.controller.handover import Decision, Handover
from leaderlease.controller.installation import Installation
from leaderlease.controller.leadership import Leadership
from leaderlease.controller.observe import FETCHED_S, Observer, now_text
from leaderlease.controller.own_quorum import is_of_another, own_quorum_actions
from leaderlease.controller.plan import Foreign, Observed, is_traffic, plan, plan_gone
from leaderlease.controller.queue import Queue
from leaderlease.controller.quorum_link import QuorumLink
from leaderlease.controller.quorum_plan import plan_quorum
from leaderlease.controller.resource import LEADER_LEASE, LEADER_QUORUM, POD, SOURCE, Json, pod_of, quorum_spec
from leaderlease.errors import LeaderLeaseError

PASSES_MAX: Final = 4
"""Plans in a row for one object: a declaration and a new Service change the input of the next plan."""
TAKEN_RETRY_S: Final = 30.0
"""How often a foreign object with a wanted name is checked: no watch reports its deletion."""
NOBODY_LEADS: Final = "the quorum of the operator has no majority, so nothing can be declared"

logger = logging.getLogger("leaderlease.operator.reconcile")

QueueKey = tuple[str, str, str]
"""(``lease``, ``quorum``, ``pod`` or ``role``, namespace, name)."""


class Reconciler:
    """Reconciles objects for the queue's workers.

    Args:
        api: The API server.
        cache: The copies of its objects.
        links: Quorums by name.
        leadership: Whether this replica writes.
        apply: Carries out actions.
        queue: Gets the keys to process again (rule 1).
        namespace: The operator's namespace.
        own_quorum: A LeaderQuorum that is applied where it is missing or different.
        installation: Knows the pods of our own quorum.
        on_pod: Called with namespace and name of a pod whose LeaderLease was deleted.

    Attributes:
        problems: Functions from the name of a LeaderQuorum to a condition that it has only while something is wrong.
    """

    def __init__(
        self,
        api: Api,
        cache: Cache,
        links: dict[str, QuorumLink],
        leadership: Leadership,
        apply: Callable[[Sequence[Action]], Awaitable[None]],
        queue: Queue[QueueKey],
        *,
        namespace: str,
        own_quorum: Json | None,
        installation: Installation,
        on_pod: Callable[[str, str], None],
    ) -> None:
        self._api = api
        self._cache = cache
        self._links = links
        self._leadership = leadership
        self._apply = apply
        self._queue = queue
        self._namespace = namespace
        self._own_quorum = own_quorum
        self._installation = installation
        self._on_pod = on_pod
        self.problems: list[Callable[[str], Condition | None]] = []
        self._observer = Observer(api, cache, links.get)
        self._handover = Handover(cache.pods, self._ask)

    async def reconcile_quorum(self, name: str) -> None:
        """Reconcile a LeaderQuorum.

        Raises:
            LeaderLeaseError: A write failed, or another replica writes.
        """
        try:
            await self._apply_own_quorum(name)
        finally:
            await self._write_quorum_status(name)

    async def _write_quorum_status(self, name: str) -> None:
        body = self._cache.get(LEADER_QUORUM, "", name)
        link = self._links.get(name)
        if body is not None and link is not None:
            nodes = self._installation.nodes_of(name)
            problems = [found for check in self.problems if (found := check(name)) is not None]
            await self._apply(plan_quorum(body, quorum_spec(body), link.settled_view, now_text(), *nodes, problems))

    async def _apply_own_quorum(self, name: str) -> None:
        wanted = self._own_quorum
        if wanted is None or wanted["metadata"]["name"] != name:
            return
        found = self._cache.get(LEADER_QUORUM, "", name)
        link = self._links.get(name)
        if link is not None and list(link.endpoints) == wanted["spec"].get("endpoints"):
            wanted = {**wanted, "spec": {**wanted["spec"], "endpoints": list(link.member_endpoints)}}
        await self._apply(await own_quorum_actions(self._api, wanted, found, is_leading=self._leadership.is_held))

    async def reconcile_lease(self, key: Key) -> float | None:
        """Reconcile a LeaderLease. Return None when done, otherwise the seconds until the next attempt.

        Raises:
            LeaderLeaseError: A write failed, or another replica writes.
        """
        entry = self._cache.lease(key)
        if entry is None or "deletionTimestamp" in entry.body["metadata"]:
            await self._reconcile_gone(key)
            return None
        if entry.spec is None:
            raise LeaderLeaseError(f"spec cannot be read; does the CRD have the version of the operator? {entry.error}")
        name = "/".join(key)
        for link in self._links.values():
            declared = (link.declared or {}).get(name)
            if link.name != entry.spec.quorum and declared is not None and declared.source == SOURCE:
                await self._apply(plan_gone(link.name, name, declared, ()))
        if is_of_another(self._cache.get(LEADER_QUORUM, "", entry.spec.quorum), self._namespace):
            return None
        error, pause_s = "" if self._leadership.is_held else NOBODY_LEADS, None
        for _ in range(PASSES_MAX):
            entry = self._cache.lease(key)
            if entry is None or entry.spec is None:
                return 0.0
            seen = await self._observer.observe(key, entry, entry.spec, error)
            if isinstance(seen.service, Foreign) or isinstance(seen.endpoints, Foreign):
                self._queue.add_later(("lease", *key), TAKEN_RETRY_S, is_routine=True)
            actions = plan(seen)
            if not actions:
                await self._follow(key, seen)
                return pause_s
            first = [action for action in actions if is_traffic(action)]
            try:
                await self._apply(first)
                if not await self._tell([action for action in actions if not is_traffic(action)]):
                    self._queue.add(("lease", *key))
                    return None
            except (ApiError, NotLeading):
                raise
            except LeaderLeaseError as refusal:
                # The status reports the error. The declaration is tried again later.
                error, pause_s = str(refusal), 0.0
        return pause_s

    async def reconcile_role(self, namespace: str, name: str) -> None:
        """Remove the role label of a pod if no LeaderLease maintains it.

        Raises:
            LeaderLeaseError: A request failed, or another replica writes.
        """
        body = await self._api.get(POD, namespace, name) if self._cache.pod(namespace, name) is None else None
        if (watched := self._cache.pod(namespace, name)) is not None:
            if self._cache.is_orphan(watched):
                await self._apply([Label(watched, None)])
        elif body is not None and (pod := pod_of(body)).role:
            # Another installation may watch other pods.
            entry = self._cache.lease((namespace, self._cache.owner_of(pod)))
            quorum = entry.spec.quorum if entry is not None and entry.spec is not None else ""
            if not is_of_another(self._cache.get(LEADER_QUORUM, "", quorum), self._namespace):
                await self._apply([Label(pod, None)])

    async def _follow(self, key: Key, seen: Observed) -> None:
        """Ask the holder to step down if its pod should not lead, and schedule the next check."""
        if not self._leadership.is_held:
            return
        pause_s, pod = await self._handover.check(seen), seen.holder_pod
        if pod is not None and seen.spec.leader_service is not None and self._cache.pod(key[0], pod.name) is None:
            # No watch reports this pod, and the EndpointSlice must follow its readiness.
            pause_s = min(pause_s or FETCHED_S, FETCHED_S)
        if pause_s is not None:
            self._queue.add_later(("lease", *key), pause_s, is_routine=True)

    async def _ask(self, quorum: str, name: str, decision: Decision) -> None:
        link = self._links.get(quorum)
        if link is not None:
            await link.step_down(name, decision.successor)
            successor = decision.successor or "any candidate"
            logger.info("%s: its holder %s and was asked to step down for %s", name, decision.reason, successor)

    async def _tell(self, actions: Sequence[Action]) -> bool:
        """Carry out the reports of a change; return False if the traffic of another lease comes first (rule 1)."""
        is_between = False
        for action in actions:
            # Never stop between an Event and the status write that marks it as reported.
            if self._queue.is_urgent_waiting and not is_between:
                return False
            await self._apply([action])
            is_between = isinstance(action, Post)
        return True

    async def _reconcile_gone(self, key: Key) -> None:
        namespace, name = key
        pods = tuple(pod for pod in self._cache.pods(namespace) if name in pod.injected)
        for pod in pods:
            self._on_pod(namespace, pod.name)
        for link in list(self._links.values()):
            actions = plan_gone(
                link.name, f"{namespace}/{name}", (link.declared or {}).get(f"{namespace}/{name}"), pods
            )
            if not actions:
                continue
            found = await self._api.get(LEADER_LEASE, namespace, name)
            if found is not None and "deletionTimestamp" not in found["metadata"]:
                self._cache.put(LEADER_LEASE, found)
                return
            await self._apply(actions)
