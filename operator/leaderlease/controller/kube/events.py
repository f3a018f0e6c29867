"""Builds Kubernetes Events. Pure."""

from typing import Final

from leaderlease.controller.kube.resource import API_VERSION, MANAGER, Json, Pod

NOTE_CHARS_MAX: Final = 1024
"""Maximum length of an Event's note."""


def event(
    body: Json, reason: str, action: str, note: str, key: str, now: str, pod: Pod | None = None, kind: str = "Normal"
) -> Json:
    """Return an Event (events.k8s.io/v1) about one of our objects. For objects without a namespace, it is in
    ``default``.

    Args:
        key: Names the change; with the object's name and uid it makes the Event's name.
        now: A timestamp with milliseconds.
        pod: The Event's related pod.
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
