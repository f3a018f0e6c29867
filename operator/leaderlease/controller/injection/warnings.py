"""Plans warning Events about sidecar injection. Performs no I/O.

- A pod that requests a sidecar but has none is reported, because it can never become the leader. Either the webhook was
  unavailable when the pod was created, or the pod is excluded from injection.
- A pod that refers to a nonexistent LeaderLease is also reported, unless an administrator has declared the lease.
- Each Event is posted once per pod. It is delayed by ``GRACE_S``, because a pod may be created just before its
  LeaderLease.
- Warnings that the webhook stored in the pod's annotation are posted as an Event.
"""

from collections.abc import Collection, Mapping
from typing import Final

from leaderlease.controller.actions import Post
from leaderlease.controller.injection.parameters import PREFIX
from leaderlease.controller.injection.sets import wrong_option
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import DIRECT, LABEL_INJECT, POD
from leaderlease.controller.kube.specs import LeaseSpec
from leaderlease.diagnosis.candidates import EXCLUDED_BY_DEFAULT

GRACE_S: Final = 5.0
NAME_CHARS_MAX: Final = 200
"""Maximum length of the pod name within an Event name, which is limited to 253 characters."""


def plan_pod(pod: Pod, existing: Collection[str], *, is_injecting: bool, now: str) -> list[Post]:
    """Return the warning Events to post for a pod, or an empty list if the pod has no injection problems.

    Args:
        pod: A pod that has not finished and is not terminating.
        existing: Those of the pod's leases that have a LeaderLease, or are declared without one.
        is_injecting: Whether this operator serves the webhook. If False, a missing sidecar is not reported.
        now: The current timestamp, with millisecond precision.
    """
    found = []
    if is_injecting and pod.sidecar in ("wanted", "host network", "windows"):
        if pod.sidecar == "host network":
            why = f"it uses the host network; set the annotation {PREFIX}host-network: 'true' to inject it anyway"
        elif pod.sidecar == "windows":
            why = f"the {pod.addition} requires Linux"
        elif pod.namespace in EXCLUDED_BY_DEFAULT:
            why = f"the webhook excludes namespace {pod.namespace}, unless webhook.namespaceSelector admits it"
        else:
            why = "the webhook was unavailable when the pod was created"
            why += "" if pod.is_singleton else f", or another webhook removed the {pod.addition}"
            why += "; if webhook.namespaceSelector admits the namespace, delete the pod, so that it is replaced"
        effect = "its program cannot start" if pod.is_singleton else "it can never lead"
        note = f"the pod has the label {LABEL_INJECT} but no {pod.addition}, so {effect}: {why}"
        if pod.annotated_lease:
            note = (
                f"the pod has the label {LABEL_INJECT} but no Lease endpoint, so it elects at the API server, and "
                f"cannot lead while the Lease is sealed: {why}"
            )
        found.append(pod_event(pod, reason="InjectionMissed", action="Inject", note=note, key="missed", now=now))
    if pod.sidecar in ("injected", DIRECT) and pod.warning:
        found.append(
            pod_event(pod, reason="InjectionWarning", action="Inject", note=pod.warning, key="warning", now=now)
        )
    missing = sorted(pod.injected - set(existing)) if pod.can_compete else []
    if missing:
        names = ", ".join(f"{pod.namespace}/{name}" for name in missing)
        note = (
            f"the pod asks for {names}: this LeaderLease does not exist, and the nodes grant no new term unless the "
            "lease is declared in another way; create it, or correct the label"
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


def plan_wrong_options(pod: Pod, specs: Mapping[str, LeaseSpec], now: str) -> list[Post]:
    """Return a warning Event if an injected sidecar takes one of the LeaderLeases ``specs`` for another kind.

    The webhook prevents that only for the LeaderLeases that exist before the pod.
    """
    names = sorted(pod.container.leases & specs.keys()) if pod.sidecar == "injected" else []
    mistakes = [why for name in names if (why := wrong_option(name, specs[name], pod.container.sets.get(name, "")))]
    if not mistakes:
        return []
    note = f"{mistakes[0]}, and replace the pod"
    return [pod_event(pod, reason="InjectionWarning", action="Inject", note=note, key="kind", now=now)]


def plan_bystander(pod: Pod, lease: str, now: str) -> list[Post]:
    """Return a warning Event if the pod is a bystander of ``lease``, which is empty if it is none."""
    if not lease:
        return []
    note = (
        f"the pod runs to completion, but competes with an application for {pod.namespace}/{lease}, and can keep that "
        f"application from working; in the template of its Job, set the label {LABEL_INJECT} to 'false', or, if "
        f"it needs the lease, the annotation {PREFIX}priority, and create the Job again"
    )
    return [pod_event(pod, reason="SharesLease", action="Elect", note=note, key="shares", now=now)]


def pod_event(pod: Pod, reason: str, action: str, note: str, key: str, now: str) -> Post:
    """Return an action that posts a warning Event about a pod. ``key`` is the suffix of the Event's name."""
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
