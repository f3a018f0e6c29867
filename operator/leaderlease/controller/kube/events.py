"""Builds Kubernetes Event objects. Performs no I/O."""

from typing import Final

from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.resource import API_VERSION, MANAGER, Json

NOTE_CHARS_MAX: Final = 1024
"""Maximum length of an Event's note."""


def event(
    body: Json, reason: str, action: str, note: str, key: str, now: str, pod: Pod | None = None, kind: str = "Normal"
) -> Json:
    """Build an Event (events.k8s.io/v1) about the object ``body``.

    Events about cluster-scoped objects are placed in the ``default`` namespace.

    Args:
        key: Identifies the reported change. It is combined with the object's name and UID to form the Event's name.
        now: The current timestamp, with millisecond precision.
        pod: The pod to reference in the Event's ``related`` field.
    """
    metadata = body["metadata"]
    namespace = metadata.get("namespace", "default")
    regarding = {
        "apiVersion": API_VERSION,
        "kind": body["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
    }
    if "namespace" in metadata:
        regarding["namespace"] = namespace
    found: Json = {
        "apiVersion": "events.k8s.io/v1",
        "kind": "Event",
        "metadata": {"name": f"{metadata['name']}.{metadata['uid'][:8]}.{key}", "namespace": namespace},
        "eventTime": now.replace("Z", "000Z"),
        "reportingController": f"leaderlease.dev/{MANAGER}",
        "action": action,
        "reason": reason,
        "regarding": regarding,
        "note": note[:NOTE_CHARS_MAX],
        "type": kind,
    }
    if pod is not None:
        found["related"] = {
            "apiVersion": "v1",
            "kind": "Pod",
            "namespace": pod.namespace,
            "name": pod.name,
            "uid": pod.uid,
        }
    return found
