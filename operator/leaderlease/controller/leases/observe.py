"""Collects the state needed to reconcile a LeaderLease.

- An object belongs to the LeaderLease whose UID is in its owner reference, as long as that LeaderLease exists.
- If several LeaderLeases request the same unused name, the oldest gets it, so that their reconciliations do not
  conflict.
- An object is adopted if it has the operator's labels for this lease and no other controller. This is needed because
  restoring a backup can drop or change owner references.
- A failed read is reported like a failed write, and the remaining objects are still read.
"""

import time
from typing import Final

import msgspec

from leaderlease.controller.attempts import READ, Failure, Target
from leaderlease.controller.connections.quorum_view import EMPTY, LeaseHistory
from leaderlease.controller.connections.watcher import Watchers
from leaderlease.controller.kube.apiserver import Api, ApiError
from leaderlease.controller.kube.cache import Cache, Entry, Key
from leaderlease.controller.kube.conditions import Reason
from leaderlease.controller.kube.mirror import is_election
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import (
    ENDPOINT_SLICE,
    LABEL_LEASE,
    LABEL_MANAGED,
    LEADER_LEASE,
    LEASE,
    MANAGED_BY,
    POD,
    SERVICE,
    Json,
    Kind,
    controllers_of,
)
from leaderlease.controller.kube.specs import LeaseSpec, declaration, is_declared_by_hand
from leaderlease.controller.kube.timestamps import now_text
from leaderlease.controller.leases.observed import Child, Foreign, Observed, slice_name
from leaderlease.controller.seals.values import is_unsealing
from leaderlease.conventions.endpoint import UNSEALER
from leaderlease.paxos.lease import Holder

FETCHED_MAX: Final = 4_096
"""Maximum size of the cache of leader pods that are fetched individually because they are not watched."""
FETCHED_S: Final = 10.0
"""How long an unwatched leader pod is cached after it is fetched."""
REPORT_S: Final = 30.0
"""How long the kubelets and the watches may need to catch up after an outage of the API server."""


class Observer:
    """Collects the state of one LeaderLease and its related objects."""

    def __init__(self, api: Api, cache: Cache, watchers: Watchers) -> None:
        self._api = api
        self._cache = cache
        self._watchers = watchers
        self._fetched: dict[str, tuple[Pod, float]] = {}
        """Leader pods that are not covered by a watch, with their cache expiry times, keyed by the holder's nonce."""

    async def observe(self, key: Key, entry: Entry, spec: LeaseSpec, declare_error: str) -> Observed:
        """Collect the current state of a LeaderLease, its quorum and its related objects.

        Raises:
            ConfigError: The spec contains an invalid duration, which the CRD schema should have rejected.
        """
        namespace, name = key
        watcher = self._watchers.get(spec.quorum)
        pods = self._cache.pods_of(key, spec)
        seen = Observed(
            body=entry.body,
            spec=spec,
            wanted=declaration(spec, pods),
            declared=(watcher.declared or {}).get(f"{namespace}/{name}") if watcher is not None else None,
            is_declared_known=watcher is not None and watcher.declared is not None,
            other_cluster=watcher.marks.other_cluster(f"{namespace}/{name}") if watcher is not None else "",
            needs_mark=watcher is not None and watcher.marks.needs_mark(f"{namespace}/{name}"),
            declare_error=declare_error,
            history=watcher.history(f"{namespace}/{name}") if watcher is not None else EMPTY,
            is_history_known=watcher is not None and watcher.is_history_known,
            quorum=watcher.settled_view if watcher is not None else None,
            is_quorum_steady=watcher is not None and watcher.is_steady,
            now=now_text(),
            is_in_lock_delay=watcher is not None and watcher.is_in_lock_delay(f"{namespace}/{name}"),
        )
        if spec.replaces:
            seen = without_migration(seen)
        if spec.is_set:
            # A single lease may have had this name before. A set has no history and no other objects (P5).
            failing = sorted((pod for pod in pods if name in pod.injected and pod.failure), key=lambda pod: pod.name)
            return msgspec.structs.replace(seen, history=EMPTY, failing_pods=tuple(failing))
        if seen.must_declare:
            return seen  # the plan will only declare, so it needs no other objects
        failures: list[Failure] = []
        wanted, strays = await self._read_children(key, entry, spec, failures)
        holder_pod = await self.find_holder_pod(namespace, seen.history.holder, failures)
        return msgspec.structs.replace(
            seen,
            pods=tuple(pod for pod in pods if self._cache.owner_of(pod) == name),
            holder_pod=holder_pod,
            bystanders=frozenset(pod.uid for pod in (*pods, holder_pod) if pod and self._cache.shared_lease(pod)),
            services={pod.uid: self._cache.services_selecting(pod) for pod in pods if pod.standby is not None},
            is_api_steady=self._api.is_reachable and time.monotonic() > self._api.returned_s + REPORT_S,
            lease=wanted.get((LEASE, name)),
            service=_child_of_kind(wanted, SERVICE),
            endpoints=_child_of_kind(wanted, ENDPOINT_SLICE),
            strays=strays,
            failures=tuple(failures),
        )

    def observe_vacancy(self, key: Key, seen: Observed) -> Observed:
        """Add the pods and names that can explain why a lease has no leader."""
        namespace, _ = key
        pods = (*self._cache.pods_of(key, seen.spec), *self._cache.mistaken_pods(namespace))
        related = tuple({pod.name: pod for pod in pods}.values())
        names = self._cache.full_lease_names(namespace) if related else frozenset()
        watcher = self._watchers.get(seen.spec.quorum)
        declared = (watcher.declared or {}) if watcher is not None else {}
        asked = {f"{namespace}/{other}" for pod in related for other in pod.injected}
        by_hand = {one for one in asked if one in declared and is_declared_by_hand(declared[one])}
        return msgspec.structs.replace(
            seen,
            related_pods=related,
            lease_names=names if by_hand <= names else names | by_hand,
            node_endpoints=tuple(watcher.endpoints) if watcher is not None else (),
        )

    async def _read_children(
        self, key: Key, entry: Entry, spec: LeaseSpec, failures: list[Failure]
    ) -> tuple[dict[tuple[Kind, str], Child], tuple[tuple[Kind, Json], ...]]:
        """Read a LeaderLease's child objects (its Lease, Service and EndpointSlice).

        Returns:
            The current state of each required object, and the obsolete objects to delete.
        """
        namespace, name = key
        uid = entry.body["metadata"]["uid"]
        service = spec.leader_service
        wanted: dict[tuple[Kind, str], Child] = {} if spec.replaces else {(LEASE, name): None}
        if service is not None and spec.mode != "ObserveOnly":
            wanted |= {(SERVICE, service.name): None, (ENDPOINT_SLICE, slice_name(service)): None}
        strays = []
        for kind, child in wanted:
            try:
                # The watch reports only objects with our label, but an unlabelled object may have this name.
                found = self._cache.get(kind, namespace, child) or await self._api.get(kind, namespace, child)
                is_ours = found is not None and (_owner_of(found)[1] == uid or _is_adoptable(found, name))
                first = await self._find_owner(namespace, found) if found is not None else ""
            except ApiError as error:
                failures.append(_failure_of_read(kind, namespace=namespace, name=child, error=error))
                wanted[kind, child] = Foreign(is_unread=True)
                continue
            if found is None:
                first = self._cache.claimant(namespace, service.name) if service is not None else ""
                if kind is not LEASE and first not in ("", name):
                    wanted[kind, child] = Foreign(first)
            elif kind is LEASE and is_election(found):
                wanted[kind, child] = Foreign(is_election=True)
                if is_ours or _owner_of(found)[1]:
                    strays.append((kind, found))
            elif is_ours and (not first or _owner_of(found)[1] == uid):
                wanted[kind, child] = found
            else:
                wanted[kind, child] = Foreign(first)
                if LABEL_LEASE in _labels(found) and _owner_of(found)[1] and not first:
                    strays.append((kind, found))  # its owner is deleted: delete it, then create ours
        if spec.mode != "ObserveOnly":
            strays += [
                (kind, body)
                for kind, body in self._cache.children(key)
                if (kind, body["metadata"]["name"]) not in wanted and _owner_of(body)[1] == uid
            ]
        return wanted, tuple(strays)

    async def _find_owner(self, namespace: str, child: Json) -> str:
        """Return the name of the existing LeaderLease that owns ``child``, or an empty string."""
        name, uid = _owner_of(child)
        if not uid:
            return ""
        found = self._cache.get(LEADER_LEASE, namespace, name)
        if found is None or found["metadata"]["uid"] != uid:
            # Check with the API server before deleting anything: the watch may not have reported the owner yet.
            found = await self._api.get(LEADER_LEASE, namespace, name)
        return name if found is not None and found["metadata"]["uid"] == uid else ""

    async def find_holder_pod(self, namespace: str, holder: Holder | None, failures: list[Failure]) -> Pod | None:
        """Find the holder's pod by UID, or by name if the holder did not report a pod UID."""
        if holder is None:
            return None
        pod = self._cache.pod(namespace, holder.name)
        if pod is None or (holder.pod_uid and pod.uid != holder.pod_uid):
            pod = self._cache.pod_with_uid(namespace, holder.pod_uid) if holder.pod_uid else None
        if pod is not None or not holder.pod_uid:
            return pod
        # The pod lacks the label, so it is not watched.
        if holder.nonce not in self._fetched or self._fetched[holder.nonce][1] <= time.monotonic():
            if len(self._fetched) >= FETCHED_MAX:
                self._fetched.clear()
            try:
                body = await self._get_pod(namespace, holder.name)
            except ApiError as error:
                failures.append(_failure_of_read(POD, namespace=namespace, name=holder.name, error=error))
                return self._fetched[holder.nonce][0] if holder.nonce in self._fetched else None
            if body is None or body["metadata"]["uid"] != holder.pod_uid:
                return None
            found = pod_of(body)
            if not found.ip:
                return found
            self._fetched[holder.nonce] = (found, time.monotonic() + FETCHED_S)
        return self._fetched[holder.nonce][0]

    async def _get_pod(self, namespace: str, name: str) -> Json | None:
        try:
            return await self._api.get(POD, namespace, name)
        except ApiError as error:
            if error.status == 400:  # an identity that is not a valid pod name
                return None
            raise


def without_migration(seen: Observed) -> Observed:
    """Hide what only the steps of a migration decide: whether the declaration is open, and the terms that they win."""
    declared = seen.wanted if is_unsealing(seen.declared) else seen.declared
    is_open = declared is not None and declared.replaces == seen.spec.replaces
    own = tuple(one.term for one in seen.history.terms if one.holder is not None and one.holder.name == UNSEALER)
    return msgspec.structs.replace(
        seen,
        wanted=msgspec.structs.replace(seen.wanted, replaces=seen.spec.replaces if is_open else ""),
        declared=declared,
        history=LeaseHistory(tuple(one for one in seen.history.terms if one.term not in own)),
        own_terms=own,
    )


def _child_of_kind(wanted: dict[tuple[Kind, str], Child], kind: Kind) -> Child:
    return next((child for (one, _), child in wanted.items() if one is kind), None)


def _failure_of_read(kind: Kind, namespace: str, name: str, error: ApiError) -> Failure:
    target = Target(READ, kind=kind.name, namespace=namespace, name=name)
    return Failure(target, Reason.REFUSED if error.status else Reason.NO_ANSWER, str(error))


def _labels(body: Json) -> Json:
    return body["metadata"].get("labels") or {}


def _owner_of(body: Json) -> tuple[str, str]:
    """Return the name and UID of the LeaderLease that owns an object, or two empty strings if none does."""
    owners = body["metadata"].get("ownerReferences") or ()
    return next(((owner["name"], owner["uid"]) for owner in owners if owner["kind"] == LEADER_LEASE.name), ("", ""))


def _is_adoptable(body: Json, lease: str) -> bool:
    """Return whether the LeaderLease named ``lease`` may adopt an object.

    The object must have the operator's labels for that lease, and must not have a different controller.
    """
    controllers = controllers_of(body)
    is_labelled = (_labels(body).get(LABEL_LEASE), _labels(body).get(LABEL_MANAGED)) == (lease, MANAGED_BY)
    return is_labelled and all((owner["kind"], owner["name"]) == (LEADER_LEASE.name, lease) for owner in controllers)
