"""Waits until the nodes run the template of this release. It needs only Python, so it works with every image tag."""

import http.client
import json
import os
import ssl
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
PERIOD_S = 2.0
TIMEOUT_S = 15.0


def get(api: str, path: str) -> Any:
    """Return an object of this namespace; None if it does not exist."""
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters have no key identifiers
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    namespace, token = ((ACCOUNT / name).read_text().strip() for name in ("namespace", "token"))
    connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)
    try:
        connection.request("GET", f"{api}/namespaces/{namespace}/{path}", headers={"Authorization": f"Bearer {token}"})
        answer = connection.getresponse()
        if answer.status not in (200, 404):
            raise OSError(f"{path}: {answer.status} {answer.reason}")
        return json.load(answer) if answer.status == 200 else None
    finally:
        connection.close()


def missing(nodes: Any, rollout: str, get_pod: Callable[[str], Any]) -> str:
    """Return what the update of a StatefulSet waits for; empty if it is complete."""
    annotations = nodes["metadata"].get("annotations", {}) if nodes else {}
    if annotations.get("leaderlease.dev/rollout") != rollout:
        return "the StatefulSet does not have the template of this release"
    status, replicas = nodes.get("status", {}), nodes["spec"]["replicas"]
    if status.get("observedGeneration", 0) < nodes["metadata"]["generation"]:
        return "Kubernetes has not seen the new template"
    first = int(annotations["leaderlease.dev/update-from"])
    for ordinal in reversed(range(first, replicas)):
        name = f"{nodes['metadata']['name']}-{ordinal}"
        pod = get_pod(name)
        if pod is None or "deletionTimestamp" in pod["metadata"]:
            return f"{name} is being replaced"
        if pod["metadata"]["labels"].get("controller-revision-hash") != status["updateRevision"]:
            return f"{name} has not restarted"
        if not any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", ())):
            return f"{name} is not ready"
    available = status.get("availableReplicas", 0)
    return f"{available} of {replicas} nodes are available" if available < replicas else ""


def main() -> None:
    """Return when the update is complete. The caller has the timeout, for example Helm."""
    logged = ""
    while True:
        try:
            nodes = get("/apis/apps/v1", f"statefulsets/{os.environ['NODES']}")
            why = missing(nodes, os.environ["ROLLOUT"], lambda name: get("/api/v1", f"pods/{name}"))
        except (OSError, http.client.HTTPException) as error:
            why = f"the request to the API server failed: {error}"
        if not why:
            print("the nodes are updated")
            return
        if why != logged:
            print(f"waiting: {why} (see `kubectl describe leaderquorum`)")
            logged = why
        time.sleep(PERIOD_S)


if __name__ == "__main__":
    main()
