"""What the webhook concludes about a pod with a Lease endpoint when it cannot read an object (L15)."""

from pathlib import Path

import pytest

from leaderlease.controller.injection.parameters import Parameters
from leaderlease.controller.injection.reads import read_obstacle
from leaderlease.controller.kube.apiserver import Api, load_configuration
from support.apiserver import ApiServer
from support.waiting import until

pytestmark = pytest.mark.slow

RBAC = "/apis/rbac.authorization.k8s.io/v1"
PATIENT_S = 60.0


async def ask(kubeconfig: Path, namespace: str, timeout_s: float = PATIENT_S) -> str:
    """Return the obstacle for a pod whose LeaderLease does not exist."""
    client = Api(await load_configuration(str(kubeconfig)))
    try:
        asked = Parameters(leases=("billing",), serves="kube-system/lock", resources={})
        return await read_obstacle(client, (), namespace, asked, timeout_s)
    finally:
        await client.close()


async def test_l15_pod_is_admitted_if_the_answer_comes_too_late(api: ApiServer, namespace: str) -> None:
    assert "does not exist" in await ask(api.kubeconfig, namespace)
    assert await ask(api.kubeconfig, namespace, timeout_s=0.0) == ""


async def test_l15_refusal_needs_the_right_to_read_the_leaderlease_but_not_the_lease(
    api: ApiServer, namespace: str, tmp_path: Path
) -> None:
    """With ``operator.watchNamespaces``, the operator can read no foreign Lease that it may not seal."""
    kubeconfig = api.write_kubeconfig(tmp_path / "kubeconfig", namespace)
    assert await ask(kubeconfig, namespace) == ""

    named = {"metadata": {"name": "reader"}}
    target = {"group": "leaderlease.dev", "resource": "leaderleases", "verb": "get", "namespace": namespace}
    rule = {"apiGroups": [target["group"]], "resources": [target["resource"]], "verbs": ["get"]}
    binding = {"roleRef": {"kind": "Role", "name": "reader"}, "subjects": [{"kind": "User", "name": namespace}]}
    api.request("POST", f"{RBAC}/namespaces/{namespace}/roles", {**named, "rules": [rule]})
    api.request("POST", f"{RBAC}/namespaces/{namespace}/rolebindings", {**named, **binding})
    reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
    review = {"spec": {"user": namespace, "resourceAttributes": target}}
    until("the right counts", lambda: api.request("POST", reviews, review)["status"]["allowed"])
    assert "does not exist" in await ask(kubeconfig, namespace)
