"""Helpers for the tests of sealed Leases at a real API server."""

import copy
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml

from leaderlease.controller.kube.endpoint_names import LABEL_SEALED
from leaderlease.controller.seals.lease_object import sealed_lease
from support.apiserver import ApiError, ApiServer
from support.mirror import LEASES, World
from support.operators import condition
from support.waiting import until

POLICY = Path(__file__).parents[2] / "manifests" / "seal-policy.yaml"
ADMISSION = "/apis/admissionregistration.k8s.io/v1"
PLURALS = {
    "ValidatingAdmissionPolicy": "validatingadmissionpolicies",
    "ValidatingAdmissionPolicyBinding": "validatingadmissionpolicybindings",
}
MERGE = "application/merge-patch+json"


def is_enforced(api: ApiServer) -> bool:
    """Return whether the API server denies a sealed Lease with a holder."""
    held = sealed_lease("default/probe", owner="default/probe", token="probe", holder="probe")
    try:
        api.request("POST", f"{LEASES.format('default')}?dryRun=All", held)
    except ApiError as error:
        return LABEL_SEALED in str(error)
    return False


def set_policy(api: ApiServer, *, is_wanted: bool) -> None:
    """Install or remove the chart's admission policies, and wait until the API server has noticed."""
    for body in yaml.safe_load_all(POLICY.read_text()):
        collection = f"{ADMISSION}/{PLURALS[body['kind']]}"
        if is_wanted:
            api.apply(body, collection)
        elif api.get(path := f"{collection}/{body['metadata']['name']}") is not None:
            api.request("DELETE", path)
    until("the API server has loaded the change of the policy", lambda: is_enforced(api) == is_wanted)


@contextmanager
def enforcing(api: ApiServer) -> Iterator[None]:
    """Keep the admission policies installed. Where Kubernetes has none, the test is an expected failure."""
    if api.version < (1, 30):
        pytest.xfail("admission policies need Kubernetes 1.30; test_seals_refused.py covers this version")
    set_policy(api, is_wanted=True)
    try:
        yield
    finally:
        set_policy(api, is_wanted=False)


def now_text() -> str:
    """Return the current time in the format of a Lease."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


class Migrating:
    """A LeaderLease ``billing`` that replaces a Lease, with the pods and the writes of a program.

    Attributes:
        name: The lease at the quorum.
        replaces: The Lease, as ``namespace/name``.
    """

    def __init__(self, world: World, lease: str = "billing.example.com", namespace: str = "") -> None:
        self.world = world
        self.api = world.api
        self.name = f"{world.namespace}/billing"
        self.replaces = f"{namespace or world.namespace}/{lease}"
        self._collection = LEASES.format(namespace or world.namespace)
        self._short = lease
        self.path = f"{self._collection}/{lease}"
        self._pods = f"/api/v1/namespaces/{world.namespace}/pods"

    def apply(self, **spec: Any) -> None:
        """Apply the LeaderLease."""
        self.world.apply(**{"replaces": self.replaces, "leaseDuration": "3s", **spec})

    def start_pod(self, name: str, *, serves: str = "", is_running: bool = True) -> str:
        """Create a pod with the endpoint, report its state as a kubelet would, and return its UID."""
        args = ["lease-endpoint", "--lease", self.name, "--serve-as", serves or self.replaces, "--sealed"]
        endpoint = {"name": "leaderlease", "image": "agent", "args": args, "restartPolicy": "Always"}
        metadata = {"name": name, "labels": {"leaderlease.dev/inject": "billing", "app": "billing"}}
        spec = {"initContainers": [endpoint], "containers": [{"name": "app", "image": "app"}]}
        made = self.api.request("POST", self._pods, {"kind": "Pod", "metadata": metadata, "spec": spec})
        if is_running:
            running = {"state": {"running": {}}, "image": "any", "imageID": "", "ready": True, "restartCount": 0}
            status = {
                "phase": "Running",
                "initContainerStatuses": [{"name": "leaderlease", **running}],
                "containerStatuses": [{"name": "app", **running}],
            }
            self.api.request("PATCH", f"{self._pods}/{name}/status", {"status": status}, content=MERGE)
        return str(made["metadata"]["uid"])

    def delete_pod(self, name: str) -> None:
        """Delete a pod. It is on no host, so it is gone at once."""
        self.api.request("DELETE", f"{self._pods}/{name}")

    def lease(self) -> dict[str, Any]:
        """Return the Lease, or an empty dict."""
        return dict(self.api.get(self.path) or {})

    def elect(self, holder: str, duration_s: int = 600, **metadata: Any) -> bool:
        """Write the Lease as client-go does, and return whether the seal has let the write pass."""
        found = self.lease()
        body = copy.deepcopy(found) or {"kind": "Lease", "metadata": {"name": self._short, **metadata}}
        body["spec"] = {"holderIdentity": holder, "leaseDurationSeconds": duration_s, "renewTime": now_text()}
        try:
            self.api.request("PUT" if found else "POST", self.path if found else self._collection, body)
        except ApiError as error:
            if LABEL_SEALED not in str(error):
                raise
            return False
        return True

    @property
    def is_sealed(self) -> bool:
        """Whether the Lease has the seal's label."""
        return LABEL_SEALED in (self.lease().get("metadata", {}).get("labels") or {})

    @property
    def finalizers(self) -> list[str]:
        """The finalizers of the LeaderLease."""
        return list(self.world.lease()["metadata"].get("finalizers") or ())

    def condition(self, kind: str = "Sealed") -> tuple[str, str]:
        """Return the status and the reason of a condition."""
        return condition(self.world.lease(), kind)

    def message(self) -> str:
        """Return the message of the condition ``Sealed``."""
        return str(next(one["message"] for one in self.world.status()["conditions"] if one["type"] == "Sealed"))

    def wait_for(self, reason: str) -> None:
        """Wait until the condition ``Sealed`` has this reason."""
        until(f"the condition Sealed has the reason {reason}", lambda: self.condition()[1] == reason)
