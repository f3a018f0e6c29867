"""Sends the requests of the steps to the API server and the quorum, without the ``writer`` (see there)."""

import asyncio
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from leaderlease.controller.connections.watcher import QuorumWatcher, Watchers
from leaderlease.controller.kube.apiserver import CONFLICT, MERGE, Api, ApiError
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.endpoint_names import FINALIZER_UNSEAL, LABEL_SEALED
from leaderlease.controller.kube.pods import pod_of
from leaderlease.controller.kube.resource import LEADER_LEASE, LEASE, POD, Json
from leaderlease.controller.seals import lease_object
from leaderlease.controller.seals.values import (
    Answer,
    CheckPolicy,
    Declared,
    EndpointState,
    LeaseRecord,
    ListPods,
    Pause,
    ReadDeclaration,
    ReadLease,
    Request,
    Seal,
    SetFinalizer,
    StepFailed,
    Unseal,
    View,
    Win,
    WriteDeclaration,
)
from leaderlease.controller.seals.views import endpoints_of
from leaderlease.conventions.endpoint import UNSEALER
from leaderlease.errors import LeaderLeaseError, LeaseRefused

WIN_PAUSE_S: Final = 0.25
WIN_MAX_S: Final = 30.0
"""How often the operator tries to win a lease that is held, and for how long before it reads everything again."""
FINALIZER_ATTEMPTS: Final = 5
"""How often a change of the finalizers is tried. It conflicts with every write of the status."""
TOKEN_BYTES: Final = 8


@dataclass(eq=False, repr=False)
class Requests:
    """Carries out the requests for one LeaderLease.

    Args:
        uid: The UID of the LeaderLease.
        pod_selector: Selects the pods that the operator watches.
        quorum: The name of the quorum of the LeaderLease.
        view: Returns the current view, or None if the operator must stop.
    """

    api: Api
    cache: Cache
    watchers: Watchers
    uid: str
    pod_selector: str
    quorum: str
    view: Callable[[], View | None]

    def __post_init__(self) -> None:
        self._lease: Json | None = None
        """The Lease, as it was last read or written."""
        self._seen: tuple[str, float] | None = None
        """Its resourceVersion, and when that was first seen."""
        self._was_denied = False

    async def answer(self, request: Request, view: View) -> Answer:
        """Carry out a request, and return its answer. An error is an answer too."""
        try:
            return await self._carry_out(request, view)
        except LeaderLeaseError as error:
            is_outage = isinstance(request, ReadLease) and isinstance(error, ApiError) and not error.status
            return StepFailed(str(error), is_refused=isinstance(error, LeaseRefused), is_outage=is_outage)

    async def _carry_out(self, request: Request, view: View) -> Answer:
        namespace, _, name = view.replaces.partition("/")
        match request:
            case ReadLease():
                return self._note(await self.api.get(LEASE, namespace, name))
            case ReadDeclaration():
                watcher = self._watcher()
                found = await watcher.read_declaration(view.name)
                return Declared(*found, needs_mark=watcher.marks.needs_mark(view.name))
            case WriteDeclaration(spec, after):
                generation = await self._watcher().replace_declaration(view.name, spec, after.generation, after.origin)
                return Declared(spec, generation, after.origin)
            case Seal(lease):
                return await self._seal(lease, view)
            case Unseal(lease):
                patch = lease_object.if_unchanged(lease_object.unsealing_patch(), lease.version)
                self._note(await self.api.merge(LEASE, namespace, name, patch))
            case CheckPolicy(lease, is_exact):
                if is_exact or not self._was_denied:
                    self._was_denied = await self._is_holder_denied(lease, view)
                return self._was_denied
            case ListPods():
                return await self._has_endpoint(view)
            case SetFinalizer(is_wanted):
                await self._set_finalizer(view, is_wanted=is_wanted)
            case Pause(seconds):
                await asyncio.sleep(seconds)
            case Win():
                return await self._win(view)
        return None

    def _watcher(self) -> QuorumWatcher:
        if (found := self.watchers.get(self.quorum)) is None:
            raise LeaderLeaseError(f"there is no LeaderQuorum {self.quorum!r}")
        return found

    def _note(self, body: Json | None) -> LeaseRecord:
        version = body["metadata"]["resourceVersion"] if body is not None else ""
        now_s = time.monotonic()
        if self._seen is None or self._seen[0] != version:
            self._seen = (version, now_s)
        self._lease = body
        return lease_object.record_of(body, quiet_s=now_s - self._seen[1])

    async def _seal(self, lease: LeaseRecord, view: View) -> LeaseRecord:
        sealed = lease_object.sealed_lease(view.replaces, owner=view.name, token=secrets.token_hex(TOKEN_BYTES))
        if not lease.version:
            found = self._note(await self.api.create(LEASE, sealed))
        else:
            namespace, _, name = view.replaces.partition("/")
            patch = lease_object.if_unchanged(lease_object.sealing_patch(self._lease or sealed, sealed), lease.version)
            found = self._note(await self.api.merge(LEASE, namespace, name, patch))
        if found.sealed_by != view.name or found.holder or found.version == lease.version:
            raise LeaderLeaseError("an admission policy or webhook changes the seal")
        return found

    async def _is_holder_denied(self, lease: LeaseRecord, view: View) -> bool:
        namespace, _, name = view.replaces.partition("/")
        held = lease_object.sealed_lease(view.replaces, view.name, token="dry-run", holder=lease_object.PROBE_HOLDER)
        dry = [("dryRun", "All")]
        try:
            if lease.version:
                path = LEASE.path(namespace, name)
                await self.api.request("PATCH", "dry_run", LEASE, path, held, query=dry, content=MERGE)
            else:
                await self.api.request("POST", "dry_run", LEASE, LEASE.path(namespace), held, query=dry)
        except ApiError as error:
            # A missing right, a quota or another policy proves nothing about the program's own requests.
            if "ValidatingAdmissionPolicy" in str(error) and LABEL_SEALED in str(error):
                return True
            raise
        return False

    async def _has_endpoint(self, view: View) -> bool:
        namespace, _, name = view.name.partition("/")
        bodies, version = await self.api.list(POD, namespace, self.pod_selector)
        if endpoints_of(map(pod_of, bodies), name, view.replaces) is EndpointState.NONE:
            return False
        self.cache.replace(POD, bodies, version, namespace)
        return True

    async def _set_finalizer(self, view: View, *, is_wanted: bool) -> None:
        namespace, _, name = view.name.partition("/")
        for left in reversed(range(FINALIZER_ATTEMPTS)):
            found = await self.api.get(LEADER_LEASE, namespace, name)
            if found is None or found["metadata"]["uid"] != self.uid:
                if is_wanted:
                    raise LeaderLeaseError("the LeaderLease no longer exists")
                self._forget(namespace, name)
                return
            finalizers = found["metadata"].get("finalizers") or []
            if (FINALIZER_UNSEAL in finalizers) != is_wanted:
                changed = [one for one in finalizers if one != FINALIZER_UNSEAL] + [FINALIZER_UNSEAL] * is_wanted
                patch = {"metadata": {"finalizers": changed, "resourceVersion": found["metadata"]["resourceVersion"]}}
                try:
                    found = await self.api.merge(LEADER_LEASE, namespace, name, patch)
                except ApiError as error:
                    if error.status == CONFLICT and left:
                        continue
                    raise
            self.cache.put(LEADER_LEASE, found)
            if (FINALIZER_UNSEAL in (found["metadata"].get("finalizers") or ())) != is_wanted:
                raise LeaderLeaseError("an admission policy or webhook changes metadata.finalizers")
            if "deletionTimestamp" in found["metadata"] and not found["metadata"].get("finalizers"):
                self._forget(namespace, name)
            return

    def _forget(self, namespace: str, name: str) -> None:
        """Remove the deleted LeaderLease from the cache, so that no round begins before the watch reports it."""
        cached = self.cache.get(LEADER_LEASE, namespace, name)
        if cached is not None and cached["metadata"]["uid"] == self.uid:
            self.cache.remove(LEADER_LEASE, namespace, name, int(cached["metadata"]["resourceVersion"]))

    async def _win(self, view: View) -> bool:
        until_s = time.monotonic() + WIN_MAX_S
        while not await self._watcher().win_and_release(view.name, UNSEALER):
            await asyncio.sleep(WIN_PAUSE_S)
            now = self.view()
            if now is None or now.endpoints is not view.endpoints or time.monotonic() >= until_s:
                return False
        return True
