"""Reviews a workload whose pods have, or have had, the label of a singleton. Performs no I/O.

A controller reports a refused pod only in an Event, and cannot know that its old and new pods exclude each other. So
these mistakes are refused when the workload is applied. Scaling is never reviewed.
"""

import re
from collections.abc import Iterable
from typing import Final

from leaderlease.base.manifest.documents import Path
from leaderlease.base.manifest.workloads import TEMPLATES, BadField, list_at, value_at
from leaderlease.controller.injection.error_fields import annotation_path, container_path
from leaderlease.controller.injection.singleton_label import LABEL_PATH, has_label, translate
from leaderlease.controller.kube.pods import accepted_by, is_batch, pod_of, singleton_container
from leaderlease.controller.kube.resource import ANNOTATION_ACCEPT, LABEL_INJECT, LABEL_SINGLETON, Json, controllers_of
from leaderlease.errors import ConfigError

LONG_RUNNING: Final = ("Deployment", "StatefulSet", "DaemonSet")
"""The kinds that replace their pods while others still run."""
RESEMBLING: Final = re.compile("(?i)^leader-?leases?[.][a-z.]+/sin")
"""The keys that were meant to be the label. The chart's webhook entry has the same pattern."""
ANNOTATION_BY_HAND: Final = "cronjob.kubernetes.io/instantiate"
"""What ``kubectl create job --from=cronjob/NAME`` sets to ``manual``."""
WITHOUT_PERIOD: Final = {
    "LEADERLEASE_ONCE_PER": "",
    "LEADERLEASE_TIMEZONE": "",
    "LEADERLEASE_AT_MOST_ONCE": "",
    "LEADERLEASE_ONCE": "true",
}
"""The variables of a Job that was started by hand. An empty value also hides one from ``envFrom``."""


def template_of(kind: str, workload: Json) -> Json:
    """Return the pod template of a workload. It has no containers if the workload is malformed."""
    template = value_at(workload, TEMPLATES[kind]) or {}
    return {"metadata": template.get("metadata") or {}, "spec": template.get("spec") or {}}


def lease_of(pod: Json) -> str:
    """Return the lease that the program of a pod or template obeys, or an empty string if it is no singleton."""
    has_marker = singleton_container(pod["spec"]) is not None
    marked = value_at(pod, ("metadata", "labels", LABEL_INJECT)) if has_marker else ""
    return str(value_at(pod, LABEL_PATH) or marked or "")


def check_workload(kind: str, workload: Json) -> None:
    """Check what only the workload shows: the place of the label, and a volume of each pod.

    Raises:
        BadField: Its programs would work side by side, or on different data. The path begins at the workload.
    """
    template = template_of(kind, workload)
    if not has_label(template):
        _check_place(kind, workload)
    elif claims := list_at(workload, ("spec", "volumeClaimTemplates")):
        _check_claims(template, claims)


def _check_place(kind: str, workload: Json) -> None:
    steps = TEMPLATES[kind]
    right = ".".join((*steps, "metadata", "labels"))
    owners = (steps[:end] for end in range(0, len(steps) + 1, 2))  # the workload, a CronJob's Job, and the pod
    for path in ((*owner, "metadata", part) for owner in owners for part in ("labels", "annotations")):
        for key in filter(RESEMBLING.match, value_at(workload, path) or ()):
            raise BadField(
                (*path, key),
                f"{key} in {'.'.join(path)} has no effect, so every pod would run the program; write the label "
                f"{LABEL_SINGLETON} into {right}, or remove this key",
            )


def _check_claims(template: Json, claims: Iterable[Json]) -> None:
    try:
        program = singleton_container(translate(template)["spec"])
    except BadField:
        return  # Injection reports it.
    used = {value_at(one, ("name",)) for key in ("volumeMounts", "volumeDevices") for one in list_at(program, (key,))}
    accepted = accepted_by(template).claims
    for index, claim in enumerate(claims):
        if (name := value_at(claim, ("metadata", "name"))) in used and name not in accepted:
            raise BadField(
                ("spec", "volumeClaimTemplates", index),
                f"each pod has its own volume {name!r}, so a new leader would not have the data; use one shared "
                f"claim, or if the data may be lost, add claim/{name} to the pod annotation {ANNOTATION_ACCEPT}",
            )


def check_lease(pod: Json, *, is_set: bool) -> None:
    """Raise a ``BadField`` if a labelled pod could never lead, because its LeaderLease has keys or shards."""
    if is_set and not is_batch(pod["spec"]):
        why = f"LeaderLease {lease_of(pod)!r} has keys or shards, but a singleton needs one without them"
        raise BadField(LABEL_PATH, why)


def may_overlap(kind: str, new: Json, old: Json | None) -> bool:
    """Return whether pods with another lease, or with none, may still exist. If so, call :func:`check_change`."""
    after = lease_of(template_of(kind, new))
    if kind not in LONG_RUNNING or (old is not None and lease_of(template_of(kind, old)) == after):
        return False
    # With more replicas, the controller would first scale up the old pods.
    is_recreated = value_at(new, ("spec", "strategy", "type")) == "Recreate"
    return not (is_recreated and old is not None and new["spec"].get("replicas") == old["spec"].get("replicas") == 1)


def pod_selector(workload: Json) -> str:
    """Return a label selector that finds at least the pods of a workload.

    It omits the labels with the lease, because the pods of a deleted workload may have had another lease, or none.
    """
    labels = value_at(workload, ("spec", "selector", "matchLabels")) or {}
    return ",".join(f"{key}={value}" for key, value in labels.items() if key not in (LABEL_SINGLETON, LABEL_INJECT))


def check_change(kind: str, new: Json, old: Json | None, pods: Iterable[Json]) -> None:
    """Refuse to add, remove or rename the lease of a workload while its former pods run, or could return.

    Args:
        old: None for a new workload. The pods of a deleted one with the same name may still be terminating.
        pods: The pods that :func:`pod_selector` finds.

    Raises:
        ConfigError: Two programs would work at once. The message has the next step.
    """
    metadata, spec = new["metadata"], new["spec"]
    name, after = f"{kind.lower()}/{metadata.get('name')}", lease_of(template_of(kind, new))
    own = (body for body in pods if pod_of(body).workload == name or _is_orphan(kind, new, body))
    left = [(pod.name, lease_of(body)) for body in own if lease_of(body) != after and not (pod := pod_of(body)).is_over]
    before = lease_of(template_of(kind, old)) if old is not None else left[0][1] if left else after
    kubectl = f"kubectl -n {metadata.get('namespace')}"
    if old is not None and kind == "DaemonSet":
        step = f"first run `{kubectl} delete {name}`, and wait until its pods are gone"
    elif old is not None and old["spec"].get("replicas"):
        step = f"first run `{kubectl} scale {name} --replicas=0`, and wait until its pods are gone"
    elif left:
        step = f"wait until its former pods are gone, such as {left[0][0]}, or delete them"
    elif old is not None and (spec.get("paused") or value_at(spec, ("updateStrategy", "rollingUpdate", "partition"))):
        step = f"{'spec.paused' if spec.get('paused') else 'the partition'} would bring back the old pods, so remove it"
    else:
        return
    again = "" if old is None or kind == "DaemonSet" else ", and scale it up"
    raise ConfigError(
        f"pods with {_told(before)} would work beside pods with {_told(after)}; {step}, then try again{again}"
    )


def _is_orphan(kind: str, workload: Json, pod: Json) -> bool:
    """Return whether the workload would adopt a pod that ``kubectl delete --cascade=orphan`` has left behind.

    The pods of a Deployment keep their ReplicaSet, and with it their workload.
    """
    has_name = pod["metadata"].get("generateName") == f"{workload['metadata'].get('name')}-"
    return kind != "Deployment" and has_name and not controllers_of(pod)


def _told(lease: str) -> str:
    return f"the lease {lease}" if lease else "no lease"


def variables_by_hand(job: Json) -> tuple[Path, list[Json]] | None:
    """Return the place and the new variables of a singleton's Job that a person has started, or None for any other.

    Such a Job is no repetition of a tick. With the CronJob's period, it would be complete without having run.

    Raises:
        BadField: Its pods cannot run as a singleton.
    """
    template = template_of("Job", job)
    if value_at(job, annotation_path(ANNOTATION_BY_HAND)) != "manual" or not lease_of(template):
        return None
    spec = translate(template)["spec"]
    if (program := singleton_container(spec)) is None:
        return None
    kept = [one for one in program.get("env") or () if one.get("name") not in WITHOUT_PERIOD]
    ours = [{"name": name, "value": value} for name, value in WITHOUT_PERIOD.items()]
    return (*TEMPLATES["Job"], *container_path(spec, program), "env"), [*kept, *ours]
