"""kubectl gets a warning for a LeaderLease or pod in a namespace that the operator does not watch."""

import base64
import json
import ssl
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from apiserver.test_inject import WEBHOOKS, Injector
from support.apiserver import ApiServer
from support.helm import Helm, helm, pick  # noqa: F401
from support.mirror import GROUP, QUORUM, start
from support.operators import Replica
from support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def warning(api: ApiServer, path: str, body: dict[str, Any]) -> str:
    """Create an object as a dry run, and return the warnings."""
    context = ssl.create_default_context(cafile=str(api.home / "ca.crt"))
    context.load_cert_chain(api.kubeconfig.parent / "admin.pem")
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{api.url}{path}?dryRun=All", json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request, context=context, timeout=30) as answer:
        return " ".join(answer.headers.get_all("Warning") or ())


def test_objects_outside_the_watched_namespaces_get_a_warning(
    api: ApiServer,
    replicas: list[Replica],
    helm: Helm,  # noqa: F811
    namespace: str,
    tmp_path: Path,
) -> None:
    def of_lease(space: str, quorum: str = QUORUM) -> str:
        head = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": {"name": "billing"}}
        return warning(api, f"{GROUP}/namespaces/{space}/leaderleases", {**head, "spec": {"quorum": quorum}})

    injector = Injector(api, tmp_path)
    injector.issue()
    other = {"name": "other", "labels": {"leaderlease.dev/operator": "elsewhere"}}
    body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderQuorum", "metadata": other}
    api.apply({**body, "spec": {"endpoints": ["127.0.0.1:1"]}}, f"{GROUP}/leaderquorums")
    start(api, replicas, tmp_path, *injector.options(), "--lease-quorum", QUORUM, "--watch-namespace", namespace)
    hooks = pick(helm.objects("two namespaces"), "MutatingWebhookConfiguration")
    bundle = base64.b64encode(injector.authority.cert_pem.bytes()).decode()
    target = {"url": f"https://127.0.0.1:{injector.port}/mutate", "caBundle": bundle}
    api.apply({**hooks, "webhooks": [{**one, "clientConfig": target} for one in hooks["webhooks"]]}, WEBHOOKS)
    try:
        until("the warning", lambda: "does not watch namespace default" in of_lease("default"))
        assert of_lease(namespace) == ""
        assert of_lease("default", "other") == ""
        metadata = {"name": "billing-0", "labels": {"leaderlease.dev/inject": "billing"}}
        pod = {
            "metadata": metadata,
            "spec": {"serviceAccountName": "app", "containers": [{"name": "app", "image": "app"}]},
        }
        assert "does not watch namespace default" in warning(api, "/api/v1/namespaces/default/pods", pod)
    finally:
        api.request("DELETE", f"{WEBHOOKS}/{hooks['metadata']['name']}")
