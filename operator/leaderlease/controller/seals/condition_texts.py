"""The texts of the condition ``Sealed``: which side elects, what a step waits for, and what to do. Performs no I/O."""

from typing import Final

from leaderlease.base.parsing.times import format_duration
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT, LABEL_SEALED, SealReason
from leaderlease.controller.seals.values import EndpointState, LeaseRecord, Verdict, View

QUOTE_CHARS_MAX: Final = 253
"""How much of a holder or an annotation is quoted. Anybody who may write the Lease chooses these texts."""


def quorum_elects(view: View) -> Verdict:
    """Return the verdict for a sealed Lease with an open declaration."""
    message = f"the quorum elects, and Lease {view.replaces} is sealed"
    if view.is_deleted:
        message += f"; the deletion waits until no pod has the annotation {ANNOTATION_ENDPOINT}: roll the pods back"
    if not view.is_allowed:
        message += f"; it will not be sealed again, for example after all pods restart: {_allow(view)}"
    return Verdict(SealReason.QUORUM_ELECTS, message)


def api_server_elects(view: View, lease: LeaseRecord) -> Verdict:
    """Return the verdict for an unsealed Lease that no pod wants to replace."""
    finding = f"the API server elects on Lease {view.replaces}, because no pod has the endpoint"
    if not lease.version:
        namespace, _, _ = view.replaces.partition("/")
        finding = (
            f"Lease {view.replaces} does not exist, and no pod has the endpoint; if the program already runs, "
            f"spec.replaces is wrong: compare it with kubectl get lease -n {namespace}"
        )
    return Verdict(
        SealReason.API_SERVER_ELECTS,
        f"{finding}; to move the election, give the pods the injection label and the annotation "
        f"{ANNOTATION_ENDPOINT}: {view.replaces}",
    )


def not_running(view: View) -> Verdict:
    """Return the verdict for pods that could not take over the election."""
    return Verdict(
        SealReason.API_SERVER_ELECTS,
        f"the API server elects on Lease {view.replaces}, because every pod with the endpoint is pending or has "
        "exited; the operator seals the Lease when such a pod runs, or when nobody uses the Lease any more",
    )


def waiting_for_holder(view: View, lease: LeaseRecord) -> Verdict:
    """Return the verdict while the seal waits for the holder of the Kubernetes Lease (L22, step 1)."""
    return Verdict(
        SealReason.WAITING_FOR_HOLDER,
        f"the API server elects: {lease.holder[:QUOTE_CHARS_MAX]!r} holds Lease {view.replaces}; the operator seals it "
        f"when it is released, or not renewed for {lease.duration_s} s; finish the rollout, or if this holder has "
        "stopped and the wait is too long, delete the Lease",
    )


def too_short(view: View, *, duration_ms: int, asked_s: int, least_s: int | None) -> Verdict:
    """Return the verdict for a ``leaseDuration`` with which the endpoint would refuse the program (L12)."""
    remedy = f"set spec.leaseDuration to at least {least_s}s"
    if least_s is None:
        remedy = "no leaseDuration is long enough, so shorten the program's own lease duration"
    return Verdict(
        SealReason.DURATION_TOO_SHORT,
        f"the API server elects, and no pod with the endpoint could lead: leaseDuration "
        f"{format_duration(duration_ms)} is too short for the program that holds Lease {view.replaces} with "
        f"leaseDurationSeconds {asked_s}; {remedy}",
    )


def sealing(view: View) -> Verdict:
    """Return the verdict while the operator seals the Lease and opens the declaration (L22, steps 2 to 5)."""
    message = f"nobody elects for a moment: the operator seals Lease {view.replaces}, and then the quorum elects"
    return Verdict(SealReason.SEALING, message)


def unsealing(view: View, refusal: Verdict | None = None) -> Verdict:
    """Return the verdict while the operator closes the declaration and removes the seal (L23, steps 2 to 4).

    ``refusal`` is the cause of these steps, if pods with the endpoint still exist.
    """
    cause = "" if refusal is None else f"; the seal cannot stay, for the reason {refusal.reason}"
    return Verdict(
        SealReason.UNSEALING,
        f"nobody new is elected: the operator unseals Lease {view.replaces} when the holder at the quorum has released "
        "the lease or has expired, and then the API server elects; if status.holder stays, stop that holder"
        f"{cause}",
    )


def seal_not_enforced(view: View, lease: LeaseRecord) -> Verdict:
    """Return the verdict for a sealed Lease that has a holder, while the operator removes the seal."""
    return Verdict(
        SealReason.SEAL_BROKEN,
        f"there may be two leaders: {lease.holder[:QUOTE_CHARS_MAX]!r} holds the sealed Lease {view.replaces}, so the "
        "ValidatingAdmissionPolicy sealed-leases.leaderlease.dev is or was missing; stop that holder or the pod in "
        "status.holder, and install the policy",
    )


def seal_broken(view: View) -> Verdict:
    """Return the verdict for an open declaration without a seal."""
    return Verdict(
        SealReason.SEAL_BROKEN,
        f"both sides may elect: Lease {view.replaces} has lost its seal, and the operator restores it; to go back to "
        "the API server, stop all pods with the endpoint first",
    )


def not_allowed(view: View) -> Verdict:
    """Return the refusal of a Lease in another namespace."""
    return _refusal(SealReason.NOT_ALLOWED, view, f"it is in another namespace: {_allow(view)}")


def sealed_by_another(view: View, other: str) -> Verdict:
    """Return the refusal of a Lease that another LeaderLease has sealed."""
    who = f"LeaderLease {other[:QUOTE_CHARS_MAX]!r}" if other else "an unknown LeaderLease"
    remedy = f"use that one, or if it no longer exists and its pods have stopped, remove the label {LABEL_SEALED}"
    message = f"Lease {view.replaces} is sealed by {who}, so this LeaderLease cannot replace it: {remedy}"
    return Verdict(SealReason.LEASE_TAKEN, message)


def mirror_of_another(view: View, other: str) -> Verdict:
    """Return the refusal of a Lease that is the mirror of another LeaderLease."""
    remedy = "delete that LeaderLease and its Lease, or let the program use another Lease"
    return _refusal(SealReason.LEASE_TAKEN, view, f"it is the mirror of LeaderLease {other}: {remedy}")


def policy_missing(view: View) -> Verdict:
    """Return the refusal on a cluster that does not enforce the seal."""
    return _refusal(
        SealReason.POLICY_MISSING,
        view,
        "the API server would not enforce the seal: replaces needs Kubernetes 1.30 or later, and the "
        "ValidatingAdmissionPolicy sealed-leases.leaderlease.dev with its binding; on such a version, run helm upgrade "
        "with crds.enabled, or kubectl apply -f manifests/seal-policy.yaml",
    )


def not_opened(view: View, why: str) -> Verdict:
    """Return the refusal after the nodes have refused to open the declaration."""
    return _refusal(SealReason.REQUEST_FAILED, view, f"the nodes refuse to take over: {why}")


def failed(view: View, doing: str, why: str) -> Verdict:
    """Return the verdict for a request that keeps failing."""
    message = f"the operator could not {doing}, and tries again: {why}"
    if not view.is_allowed:
        message += f"; it needs its rights on Lease {view.replaces} until the seal is removed: {_allow(view)}"
    if view.is_deleted:
        message += (
            f"; to end the deletion by hand, stop all pods with the endpoint, remove the label {LABEL_SEALED} from "
            f"Lease {view.replaces}, and then remove the finalizer"
        )
    return Verdict(SealReason.REQUEST_FAILED, message)


def _refusal(reason: SealReason, view: View, why: str) -> Verdict:
    who = "the API server elects"
    if view.endpoints is not EndpointState.NONE:
        who = "no pod with the endpoint can lead, because only the API server elects"
    return Verdict(reason, f"{who}; Lease {view.replaces} is not sealed, because {why}")


def _allow(view: View) -> str:
    return f"add {{leaderLease: {view.name}, lease: {view.replaces}}} to the chart's value leaseEndpoint.allow"
