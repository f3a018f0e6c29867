"""Gathers the input of a plan.

Rule 1: an object belongs to the LeaderLease whose uid its owner reference names, while that LeaderLease exists.
Rule 2: if several want the same free name, the oldest gets it, so that two reconciliations do not compete.
"""

import time
from collections.abc import Callable
from typing import Final

import msgspec

from leaderlease.controller.apiserver import Api, ApiError
from leaderlease.controller.apply import find_child, owner_of, owner_uid
from leaderlease.controller.cache import Cache, Entry, Key
from leaderlease.controller.plan import Child, Foreign, Observed, slice_name
from leaderlease.controller.quorum_link import QuorumLink
from leaderlease.controller.quorum_view import EMPTY, timestamp
from leaderlease.controller.resource import (
    ENDPOINT_SLICE,
    LEADER_LEASE,
    LEASE,
    POD,
    SERVICE,
    Json,
    Kind,
    LeaseSpec,
    Pod,
    declaration,
    pod_of,
)
from leaderlease.paxos.lease import Holder

FETCHED_MAX: Final = 4_096
"""Maximum number of fetched holder pods that are cached."""
FETCHED_S: Final = 10.0
"""How long a fetched holder pod is cached."""


def now_text() -> str:
    """Return the current time as a Kubernetes timestamp."""
    return timestamp(time.time_ns() // 1_000_000)


class Observer:
    """Collects the state of one LeaderLease and its related objects.

    Args:
        link: Finds a quorum by its name.
    """

    def __init__(self, api: Api, cache: Cache, link: Callable[[str], QuorumLink | None]) -> None:
        self._api = api
        self._cache = cache
        self._link = link
        self._fetched: dict[str, tuple[Pod, float]] = {}
        """The pods of holders that are not watched, by nonce, each with the time until which it is used."""

    async def observe(self, key: Key, entry: Entry, spec: LeaseSpec, declare_error: str) -> Observed:
        """Return the input of a plan about a LeaderLease.

        Raises:
            ApiError: A request was necessary, and the API server did not answer.
            ConfigError: A duration that the schema should have refused.
        """
        namespace, name = key
        link = self._link(spec.quorum)
        pods = self._cache.pods(namespace)
        seen = Observed(
            body=entry.body,
            spec=spec,
            wanted=declaration(spec, pods),
            declared=(link.declared or {}).get(f"{namespace}/{name}") if link is not None else None,
            is_declared_known=link is not None and link.declared is not None,
            declare_error=declare_error,
            history=link.history(f"{namespace}/{name}") if link is not None else EMPTY,
            is_history_known=link is not None and link.is_history_known,
            quorum=link.settled_view if link is not None else None,
            now=now_text(),
        )
        if seen.must_declare:
            return seen  # the plan will only declare, so it needs no other objects
        wanted, strays = await self._children(key, entry, spec)
        return msgspec.structs.replace(
            seen,
            pods=tuple(pod for pod in pods if self._cache.owner_of(pod) == name),
            holder_pod=await self._holder_pod(namespace, seen.history.holder),
            lease=wanted[LEASE, name],
            service=_child(wanted, SERVICE),
            endpoints=_child(wanted, ENDPOINT_SLICE),
            strays=strays,
        )

    async def _children(
        self, key: Key, entry: Entry, spec: LeaseSpec
    ) -> tuple[dict[tuple[Kind, str], Child], tuple[tuple[Kind, Json], ...]]:
        """Return the present state of the wanted objects, and our objects that are no longer wanted."""
        namespace, name = key
        uid = entry.body["metadata"]["uid"]
        service = spec.leader_service
        wanted: dict[tuple[Kind, str], Child] = {(LEASE, name): None}
        if service is not None and spec.mode != "ObserveOnly":
            wanted |= {(SERVICE, service.name): None, (ENDPOINT_SLICE, slice_name(service)): None}
        strays = []
        for kind, child in wanted:
            found = await find_child(self._api, self._cache, kind, namespace, child)
            if found is not None and owner_uid(found) == uid:
                wanted[kind, child] = found
                continue
            if found is None:
                first = self._cache.claimant(namespace, service.name) if service is not None else ""
                if kind is not LEASE and first not in ("", name):
                    wanted[kind, child] = Foreign(first)
                continue
            first = await self._owner(namespace, found)
            wanted[kind, child] = Foreign(first)
            if owner_uid(found) and not first:  # its owner is deleted: delete it, then create ours
                strays.append((kind, found))
        if spec.mode != "ObserveOnly":
            strays += [
                (kind, body)
                for kind, body in self._cache.children(key)
                if (kind, body["metadata"]["name"]) not in wanted and owner_uid(body) == uid
            ]
        return wanted, tuple(strays)

    async def _owner(self, namespace: str, child: Json) -> str:
        """Return the name of the LeaderLease that an object belongs to; empty if there is none (rule 1)."""
        name, uid = owner_of(child)
        if not uid:
            return ""
        found = self._cache.get(LEADER_LEASE, namespace, name)
        if found is None or found["metadata"]["uid"] != uid:
            # Before anything is deleted the API server is asked: the watch may not have reported the owner yet.
            found = await self._api.get(LEADER_LEASE, namespace, name)
        return name if found is not None and found["metadata"]["uid"] == uid else ""

    async def _holder_pod(self, namespace: str, holder: Holder | None) -> Pod | None:
        """Find the holder's pod: by its uid, or by its name if the holder reported no uid."""
        if holder is None:
            return None
        pod = self._cache.pod(namespace, holder.name)
        if pod is None or (holder.pod_uid and pod.uid != holder.pod_uid):
            pod = next((p for p in self._cache.pods(namespace) if holder.pod_uid and p.uid == holder.pod_uid), None)
        if pod is not None or not holder.pod_uid:
            return pod
        # The pod lacks the label, so it is not watched.
        if holder.nonce not in self._fetched or self._fetched[holder.nonce][1] <= time.monotonic():
            if len(self._fetched) >= FETCHED_MAX:
                self._fetched.clear()
            body = await self._get_pod(namespace, holder.name)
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


def _child(wanted: dict[tuple[Kind, str], Child], kind: Kind) -> Child:
    return next((child for (one, _), child in wanted.items() if one is kind), None)
