"""Warnings about the injection of pods: a pure plan, and a memory of the Events that were posted.

Rule 1: a pod that wants a sidecar and has none was created while the webhook did not answer, or is one of those that
        are never injected: this is reported, because the pod can never lead.
Rule 2: a pod that names a LeaderLease which does not exist runs, and never leads: the operator warns as well.
Rule 3: a pod gets each of these Events once, and not before ``GRACE_S``: it may well be created just before its
        LeaderLease.
Rule 4: the warnings that injection left in the pod's annotation become an Event.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final

from leaderlease.controller.actions import Action, Post
from leaderlease.controller.injection.inject import NAMESPACES_NEVER
from leaderlease.controller.injection.parameters import PREFIX
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.resource import LABEL_INJECT, POD, Pod

GRACE_S: Final = 5.0
TOLD_MAX: Final = 4_096
"""Events that are remembered, so that they are not posted again."""
NAME_CHARS_MAX: Final = 200
"""Characters of a pod's name in the name of an Event, which can have 253."""


def plan_pod(pod: Pod, existing: Collection[str], *, is_injecting: bool, own_namespace: str, now: str) -> list[Post]:
    """Return the Events about one pod; none when all is well.

    Args:
        pod: A pod that has not finished and is not terminating.
        existing: Names of the LeaderLeases of its namespace.
        is_injecting: This operator serves the webhook. Otherwise a missing sidecar is not reported.
        own_namespace: The operator's namespace, in which nothing is injected.
        now: A timestamp with milliseconds.
    """
    found = []
    if is_injecting and pod.sidecar in ("wanted", "host network", "windows"):
        if pod.sidecar == "host network":
            why = f"it uses the host network; set the annotation {PREFIX}host-network: 'true' to inject it anyway"
        elif pod.sidecar == "windows":
            why = "the sidecar needs Linux"
        elif pod.namespace in (*NAMESPACES_NEVER, own_namespace):
            why = f"the webhook excludes namespace {pod.namespace}"
        else:
            why = "the webhook was unavailable when the pod was created, or another webhook removed the sidecar"
            why += "; delete the pod, so that its replacement gets one"
        note = f"the pod has the label {LABEL_INJECT} but no sidecar, so it can never lead: {why}"
        found.append(pod_event(pod, reason="InjectionMissed", action="Inject", note=note, key="missed", now=now))
    if pod.sidecar == "injected" and pod.warning:
        found.append(
            pod_event(pod, reason="InjectionWarning", action="Inject", note=pod.warning, key="warning", now=now)
        )
    missing = sorted(pod.injected - set(existing)) if pod.sidecar in ("injected", "own") else []
    if missing:
        names = ", ".join(f"{pod.namespace}/{name}" for name in missing)
        note = (
            f"the pod asks for {names}: this LeaderLease does not exist, so the pod waits; create it, or correct "
            "the label"
        )
        found.append(
            pod_event(
                pod,
                reason="LeaseNotFound",
                action="Elect",
                note=note,
                key=f"{'.'.join(missing)[:40].rstrip('-.')}.notfound",
                now=now,
            )
        )
    return found


class InjectionWarnings:
    """Checks pods, and posts warning Events about them.

    Args:
        cache: Has the pods and the LeaderLeases.
        apply: Carries out actions.
        is_injecting: As for :func:`plan_pod`, and so is ``own_namespace``.
    """

    def __init__(
        self,
        cache: Cache,
        apply: Callable[[Sequence[Action]], Awaitable[None]],
        *,
        is_injecting: bool,
        own_namespace: str,
    ) -> None:
        self._cache = cache
        self._apply = apply
        self._is_injecting = is_injecting
        self._own_namespace = own_namespace
        self._told: set[str] = set()

    async def check(self, namespace: str, name: str, now: str) -> None:
        """Check one pod, and post warnings that are new.

        Raises:
            LeaderLeaseError: The API server refused the Event, or another replica writes.
        """
        pod = self._cache.pod(namespace, name)
        if pod is None or pod.is_over or pod.is_terminating:
            return
        existing = [one for one in pod.injected if self._cache.lease((namespace, one)) is not None]
        is_injecting = self._is_injecting
        own = self._own_namespace
        for post in plan_pod(pod, existing, is_injecting=is_injecting, own_namespace=own, now=now):
            told = post.body["metadata"]["name"]
            if told not in self._told:
                await self._apply([post])
                if len(self._told) >= TOLD_MAX:
                    self._told.clear()
                self._told.add(told)


def pod_event(pod: Pod, reason: str, action: str, note: str, key: str, now: str) -> Post:
    """Return a warning Event about a pod; ``key`` makes its name unique for that pod."""
    metadata = {"name": pod.name, "namespace": pod.namespace, "uid": pod.uid}
    body = event(
        body={"kind": POD.name, "metadata": metadata},
        reason=reason,
        action=action,
        note=note,
        key=key,
        now=now,
        pod=None,
        kind="Warning",
    )
    body["regarding"]["apiVersion"] = POD.api_version
    body["metadata"]["name"] = f"{pod.name[:NAME_CHARS_MAX].rstrip('-.')}.{pod.uid[:8]}.{key}"
    return Post(body)
