"""Reconciles an object by observing its state, planning the changes and writing them.

Rule 1: across all changed leases, writes that traffic routing and candidates depend on have priority. Writes that only
        report a change are deferred until no urgent work remains, because one host failure can move 200 leases at once.
        The queue limits how long they are deferred.
Rule 2: a holder is asked to step down before anything is written to the API server.
Rule 3: the status is written once no other write is due, regardless of whether the other writes succeeded.
Rule 4: failed writes for a LeaderLease or its pods are reported in that LeaderLease's status. Other failures, such as a
        rejected status update, are reported on the operator's LeaderQuorum.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from leaderlease.controller.actions import Action, Label, PatchStatus, Post
from leaderlease.controller.attempts import READ, Failure, Target, target_of
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.cache import Cache, Entry, Key
from leaderlease.controller.kube.conditions import Condition
from leaderlease.controller.kube.pods import pod_of
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM, POD, SOURCE, Json
from leaderlease.controller.kube.specs import LeaseSpec, is_gone, is_of_another, quorum_spec
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.leases.failures import failed_condition, refused_status_event
from leaderlease.controller.leases.handover import Decision, Handover
from leaderlease.controller.leases.observe import FETCHED_S, Observer
from leaderlease.controller.leases.observed import Foreign, Observed
from leaderlease.controller.leases.plan import is_traffic, plan_gone, plan_writes
from leaderlease.controller.leases.status import plan_status
from leaderlease.controller.leases.survey import SidecarSurvey
from leaderlease.controller.leases.vacancy import facts_of
from leaderlease.controller.quorums.installation import Installation
from leaderlease.controller.quorums.own_quorum import own_quorum_actions
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from leaderlease.controller.seals.runner import Seals
from leaderlease.controller.writer import Writer
from leaderlease.diagnosis.candidates import pods_to_ask
from leaderlease.errors import LeaderLeaseError
from leaderlease.log_fields import about

PASSES_MAX: Final = 6
"""Maximum number of planning passes per reconcile.

Declaring a lease, creating a Service or adopting an object changes the planner's input, which requires another pass.
"""
TAKEN_RETRY_S: Final = 30.0
"""How often to recheck a name conflict with an object that the operator does not own.

Such objects are not watched, so their deletion can only be detected by polling.
"""
RETRY_S: Final = 2.0
"""Retry delay after a failed read or step-down request."""
NOBODY_LEADS: Final = "the quorum of the operator has no majority, so nothing can be declared"

logger = logging.getLogger("leaderlease.operator.reconcile")


class Reconciler:
    """Reconciles the objects that workers take from the work queue.

    Args:
        api: The Kubernetes API client.
        cache: The local cache of Kubernetes objects.
        watchers: The quorum connections, by quorum name.
        leadership: Determines whether this operator replica may write.
        writer: Executes the planned actions.
        queue: The work queue, used to requeue keys (rule 1).
        namespace: The operator's namespace.
        lease_quorum: The name of the operator's LeaderQuorum (rule 4).
        own_quorum: The desired LeaderQuorum, applied if the existing object is missing or differs.
        installation: Provides the pod state of the operator's own quorum.
        seals: Runs the migration of each LeaderLease with ``replaces``.
        on_pod: Called with the namespace and name of a pod whose LeaderLease was deleted.

    Attributes:
        problems: Checks that each take a LeaderQuorum name and return an error condition, or None if nothing is wrong.
    """

    def __init__(
        self,
        api: Api,
        cache: Cache,
        watchers: dict[str, QuorumWatcher],
        leadership: Leadership,
        writer: Writer,
        queue: Queue[QueueKey],
        *,
        namespace: str,
        lease_quorum: str,
        own_quorum: Json | None,
        installation: Installation,
        seals: Seals,
        on_pod: Callable[[str, str], None],
    ) -> None:
        self._api = api
        self._cache = cache
        self._watchers = watchers
        self._leadership = leadership
        self._writer = writer
        self._queue = queue
        self._namespace = namespace
        self._quorum_key = ("quorum", "", lease_quorum)
        self._own_quorum = own_quorum
        self._installation = installation
        self._seals = seals
        self._on_pod = on_pod
        self.problems: list[Callable[[str], Condition | None]] = [self._failed_condition]
        self._observer = Observer(api, cache, watchers.get)
        self._handover = Handover(cache.pods, self._request_step_down)
        self._survey = SidecarSurvey(lambda key: queue.add(("lease", *key)))
        writer.on_change = self._on_failures

    # --- quorums ---------------------------------------------------------------------------------------------

    async def reconcile_quorum(self, name: str) -> None:
        """Reconcile a LeaderQuorum.

        Raises:
            LeaderLeaseError: A read failed, or another operator replica is the leader.
        """
        subject: QueueKey = ("quorum", "", name)
        actions: list[Action] = []
        try:
            actions += await self._plan_own_quorum(name)
            await self._write(subject, actions)
        finally:
            body = self._cache.get(LEADER_QUORUM, "", name)
            watcher = self._watchers.get(name)
            self._writer.keep(subject, [*map(target_of, actions), _status_of(LEADER_QUORUM.name, "", name)])
            if body is not None and watcher is not None:
                nodes = self._installation.nodes_of(name)
                problems = [found for check in self.problems if (found := check(name)) is not None]
                recovery = self._installation.recovery_of(name)
                view = watcher.settled_view
                reports = plan_quorum(body, quorum_spec(body), view, now_text(), *nodes, problems, recovery)
                await self._write(subject, reports)
                actions += reports
                if reports:
                    await self._warn_of_status(subject, body)
            self._writer.keep(subject, map(target_of, actions))
        await self._writer.repeat_events(subject)

    async def _plan_own_quorum(self, name: str) -> list[Action]:
        wanted = self._own_quorum
        if wanted is None or wanted["metadata"]["name"] != name:
            return []
        found = self._cache.get(LEADER_QUORUM, "", name)
        watcher = self._watchers.get(name)
        if watcher is not None and list(watcher.endpoints) == wanted["spec"].get("endpoints"):
            wanted = {**wanted, "spec": {**wanted["spec"], "endpoints": list(watcher.member_endpoints)}}
        return await own_quorum_actions(self._api, wanted, found, is_leading=self._leadership.is_held)

    # --- leases ----------------------------------------------------------------------------------------------

    async def reconcile_lease(self, key: Key) -> float | None:
        """Reconcile a LeaderLease. Return None when done, otherwise the seconds until the next attempt.

        Raises:
            LeaderLeaseError: The spec cannot be parsed, or another operator replica is the leader.
        """
        subject: QueueKey = ("lease", *key)
        status = _status_of(LEADER_LEASE.name, *key)
        for passes in range(1, PASSES_MAX + 1):
            entry = self._cache.lease(key)
            if entry is None or is_gone(entry.body):
                await self._reconcile_gone(key)
                return None
            if entry.spec is None:
                problem = f"could not parse the spec ({entry.error}); check that the CRD matches the operator version"
                raise LeaderLeaseError(problem)
            actions = self._plan_withdrawals(key, entry.spec.quorum)
            if is_of_another(self._cache.get(LEADER_QUORUM, "", entry.spec.quorum), self._namespace):
                self._seals.stop(key)
                self._writer.keep(subject, map(target_of, actions))
                await self._write(subject, actions)
                return None
            seen = await self._observe(key, entry, entry.spec)
            if not seen.must_declare:
                await self._check_handover(key, seen)
            actions += plan_writes(seen)
            self._writer.keep(subject, [*map(target_of, actions), status])
            due = [action for action in actions if self._writer.is_due(subject, action)]
            if not due or passes == PASSES_MAX:
                break
            await self._write(subject, [action for action in due if is_traffic(action)])
            if not await self._report(subject, [action for action in due if not is_traffic(action)]):
                return None
        if not seen.must_declare:
            await self._write_status(subject, seen, actions)
        return 0.0 if due else None

    async def _observe(self, key: Key, entry: Entry, spec: LeaseSpec) -> Observed:
        subject: QueueKey = ("lease", *key)
        migration = self._seals.check(key, entry.body, spec)
        error = migration.declare_error if migration is not None else self._declare_error(subject)
        seen = await self._observer.observe(key, entry, spec, error)
        failures = (*seen.failures, *self._writer.failures(subject))
        return replace(seen, failures=failures, seal=migration.verdict if migration is not None else None)

    def _plan_withdrawals(self, key: Key, quorum: str) -> list[Action]:
        """Return the actions that withdraw a lease's declaration from quorums that its spec no longer refers to."""
        name = "/".join(key)
        actions = []
        for watcher in self._watchers.values():
            declared = (watcher.declared or {}).get(name)
            if watcher.name != quorum and declared is not None and declared.source == SOURCE:
                actions += plan_gone(watcher.name, name, declared, ())
        return actions

    def _declare_error(self, subject: QueueKey) -> str:
        if not self._leadership.is_held:
            return NOBODY_LEADS
        return next((one.message for one in self._writer.failures(subject) if one.target.verb == "Declare"), "")

    async def _write_status(self, subject: QueueKey, seen: Observed, writes: Sequence[Action]) -> None:
        unread = [one for one in seen.failures if one.target.verb == READ]
        if unread or isinstance(seen.service, Foreign) or isinstance(seen.endpoints, Foreign):
            self._queue.add_later(subject, RETRY_S if unread else TAKEN_RETRY_S, is_routine=not unread)
        await self._writer.repeat_events(subject)
        seen = self._look_into_vacancy(subject, seen)
        reports = plan_status(replace(seen, failures=(*unread, *self._failures_shown_on(subject))))
        self._writer.keep(subject, map(target_of, (*writes, *reports)))
        if await self._report(subject, reports):
            await self._warn_of_status(subject, seen.body)

    def _look_into_vacancy(self, subject: QueueKey, seen: Observed) -> Observed:
        """If nobody leads, add the facts that explain it, and come back while there are sidecars to ask."""
        key = subject[1:]
        silent: set[str] = set()
        if seen.is_leaderless and seen.spec.mode == "Active":
            seen = self._observer.observe_vacancy(key, seen)
            silent = pods_to_ask(facts_of(seen))
        if not silent:
            self._survey.forget(key)
            return seen
        reports, pause_s = self._survey.check(key, [pod for pod in seen.related_pods if pod.uid in silent])
        self._queue.add_later(subject, pause_s, is_routine=True)
        return replace(seen, reports=reports)

    async def _warn_of_status(self, subject: QueueKey, body: Json) -> None:
        for failure in self._writer.failures(subject):
            if failure.target.verb == PatchStatus.__name__:
                await self._writer.write(subject, refused_status_event(body, failure, now_text()))

    async def _reconcile_gone(self, key: Key) -> None:
        namespace, name = key
        subject: QueueKey = ("lease", *key)
        self._survey.forget(key)
        self._seals.stop(key)
        pods = tuple(pod for pod in self._cache.pods(namespace) if name in pod.injected)
        for pod in pods:
            self._on_pod(namespace, pod.name)
        actions: list[Action] = []
        for watcher in self._watchers.values():
            actions += plan_gone(
                quorum=watcher.name, name="/".join(key), declared=(watcher.declared or {}).get("/".join(key)), pods=pods
            )
        self._writer.keep(subject, map(target_of, actions))
        self._writer.drop_events(subject)
        if not any(self._writer.is_due(subject, action) for action in actions):
            return
        found = await self._api.get(LEADER_LEASE, namespace, name)
        if found is not None and not is_gone(found):
            self._cache.put(LEADER_LEASE, found)
            return
        await self._write(subject, actions)

    async def reconcile_role(self, namespace: str, name: str) -> None:
        """Remove a pod's role label if the label is no longer managed for any LeaderLease.

        Raises:
            LeaderLeaseError: A request failed, or another operator replica is the leader.
        """
        actions: list[Action] = []
        body = await self._api.get(POD, namespace, name) if self._cache.pod(namespace, name) is None else None
        if (watched := self._cache.pod(namespace, name)) is not None:
            if self._cache.is_orphan(watched):
                actions.append(Label(watched, None))
        elif body is not None and (pod := pod_of(body)).role:
            # Another installation may watch other pods.
            entry = self._cache.lease((namespace, self._cache.owner_of(pod)))
            quorum = entry.spec.quorum if entry is not None and entry.spec is not None else ""
            if not is_of_another(self._cache.get(LEADER_QUORUM, "", quorum), self._namespace):
                actions.append(Label(pod, None))
        self._writer.keep(("role", namespace, name), map(target_of, actions))
        await self._write(("role", namespace, name), actions)

    async def _check_handover(self, key: Key, seen: Observed) -> None:
        """Ask the lease holder to step down if its pod should no longer be the leader, and schedule the next check."""
        if not self._leadership.is_held:
            return
        try:
            pause_s = await self._handover.check(seen)
        except LeaderLeaseError as error:
            logger.warning("%s: could not ask the holder to step down: %s", seen.name, error, extra=about(seen.name))
            pause_s = RETRY_S
        pod = seen.holder_pod
        if pod is not None and seen.spec.leader_service is not None and self._cache.pod(key[0], pod.name) is None:
            # No watch reports this pod, and the EndpointSlice must follow its readiness.
            pause_s = min(pause_s or FETCHED_S, FETCHED_S)
        if pause_s is not None:
            self._queue.add_later(("lease", *key), pause_s, is_routine=True)

    async def _request_step_down(self, quorum: str, name: str, decision: Decision) -> None:
        watcher = self._watchers.get(quorum)
        if watcher is not None:
            identity = decision.successor if decision.is_named else ""
            await watcher.step_down(name, identity, decision.term, needs_successor=bool(decision.successor))
            successor = decision.successor or "any candidate"
            logger.info(
                "%s: its holder %s and was asked to step down for %s",
                name,
                decision.reason,
                successor,
                extra=about(name, term=decision.term, holder=decision.holder),
            )

    # --- writes ----------------------------------------------------------------------------------------------

    async def _write(self, subject: QueueKey, actions: Sequence[Action]) -> None:
        for action in actions:
            await self._writer.write(subject, action)

    async def _report(self, subject: QueueKey, actions: Sequence[Action]) -> bool:
        """Execute low-priority writes, such as Events and status updates (rule 1).

        If another lease has urgent writes pending, put the key ``subject`` back on the work queue and return False.
        """
        is_between = False
        for action in actions:
            # Never stop between an Event and the status write that marks it as reported.
            if self._queue.must_give_way(subject) and not is_between:
                self._queue.give_way(subject)
                return False
            await self._writer.write(subject, action)
            is_between = isinstance(action, Post)
        return True

    def _find_status_object(self, subject: QueueKey) -> QueueKey:
        """Return the key of the object whose status should report write failures for queue key ``subject`` (rule 4)."""
        kind, namespace, name = subject
        if kind == "pod":
            pod = self._cache.pod(namespace, name)
            kind = "lease"
            name = self._cache.owner_of(pod) if pod is not None else ""
        if kind == "quorum" or (kind == "lease" and self._cache.lease((namespace, name)) is not None):
            return (kind, namespace, name)
        return self._quorum_key

    def _failures_shown_on(self, key: QueueKey) -> Iterator[Failure]:
        for subject in sorted(one for one in self._writer.failing() if key[1] in ("", one[1])):
            showing = self._find_status_object(subject)
            for failure in self._writer.failures(subject):
                if failure.target.verb != PatchStatus.__name__:
                    if showing == key:
                        yield failure
                elif key == self._quorum_key and subject != key:
                    yield failure

    def _failed_condition(self, quorum: str) -> Condition | None:
        return failed_condition(self._failures_shown_on(("quorum", "", quorum)))

    def _on_failures(self, subject: QueueKey) -> None:
        for key in (self._find_status_object(subject), self._quorum_key):
            self._queue.add(key)


def _status_of(kind: str, namespace: str, name: str) -> Target:
    return Target(PatchStatus.__name__, kind, namespace, name)
