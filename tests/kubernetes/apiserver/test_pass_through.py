"""Kubernetes' Python client and a WebSocket client, through the Lease endpoint to a real API server (L16 to L18)."""

import contextlib
import json
import ssl
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest
from kubernetes import client, config, watch
from urllib3.exceptions import MaxRetryError

from leaderlease.local.ports import free_ports
from support.apiserver import ApiServer
from support.endpoints import LeaseEndpoint, LeaseEndpoints
from support.waiting import until, until_async

RBAC = "/apis/rbac.authorization.k8s.io/v1"
ANY_VERSION = "0"
"""A watch from the latest version fails if the API server's cache has not yet seen that version."""


@pytest.fixture
def endpoint(api: ApiServer, namespace: str, tmp_path: Path) -> Iterator[LeaseEndpoint]:
    """An endpoint without a quorum, whose service account may only read the ConfigMaps of its namespace."""
    named, accounts = {"metadata": {"name": "reader"}}, f"/api/v1/namespaces/{namespace}/serviceaccounts"
    api.request("POST", accounts, named)
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list", "watch"]}
    api.request("POST", f"{RBAC}/namespaces/{namespace}/roles", named | {"rules": [rule]})
    binding = {
        "roleRef": {"kind": "Role", "name": "reader"},
        "subjects": [{"kind": "ServiceAccount", "name": "reader", "namespace": namespace}],
    }
    api.request("POST", f"{RBAC}/namespaces/{namespace}/rolebindings", named | binding)
    review = {
        "user": f"system:serviceaccount:{namespace}:reader",
        "resourceAttributes": {"namespace": namespace, "resource": "configmaps", "verb": "list"},
    }
    reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
    until("the role is in force", lambda: api.request("POST", reviews, {"spec": review})["status"]["allowed"])
    (tmp_path / "token").write_text(api.request("POST", f"{accounts}/reader/token", {"spec": {}})["status"]["token"])
    (tmp_path / "ca.crt").write_bytes((api.home / "ca.crt").read_bytes())
    endpoints = LeaseEndpoints(tmp_path, [f"127.0.0.1:{free_ports()}"])
    made = endpoints.make("one", f"{namespace}/controller", "--pass-through", str(tmp_path / "shared"))
    made.variables = {
        "LEADERLEASE_SERVICE_ACCOUNT_DIR": str(tmp_path),
        "KUBERNETES_SERVICE_HOST": "127.0.0.1",
        "KUBERNETES_SERVICE_PORT": api.url.rpartition(":")[2],
    }
    try:
        yield made.start()
    finally:
        endpoints.close()


def create(api: ApiServer, namespace: str, name: str) -> None:
    """Create a ConfigMap that is large enough for the API server to compress a list."""
    body = {"metadata": {"name": name}, "data": {"text": "x" * (200 << 10)}}
    api.request("POST", f"/api/v1/namespaces/{namespace}/configmaps", body)


async def test_l17_websocket_watch_passes(
    api: ApiServer, namespace: str, endpoint: LeaseEndpoint, tmp_path: Path
) -> None:
    base = f"https://127.0.0.1:{endpoint.port}"
    async with (
        aiohttp.ClientSession(
            headers={"Authorization": f"Bearer {(tmp_path / 'shared/token').read_text()}"}
        ) as session,
        session.ws_connect(
            f"{base}/api/v1/namespaces/{namespace}/configmaps?watch=true&resourceVersion={ANY_VERSION}",
            origin=base,
            ssl=ssl.create_default_context(cafile=tmp_path / "shared/ca.crt"),
        ) as socket,
    ):
        connected = socket.get_extra_info("socket")
        create(api, namespace, "first")
        event = json.loads((await socket.receive()).data)
        assert event["type"] == "ADDED", event
        assert event["object"]["metadata"]["name"] == "first"
    # aiohttp does not wait for the end of TLS, so the socket could outlive the event loop.
    await until_async(lambda: connected.fileno() < 0)


def test_l18_requests_pass_with_their_token_and_get_no_answer_while_the_api_server_is_stopped(
    api: ApiServer, namespace: str, endpoint: LeaseEndpoint
) -> None:
    with config.new_client_from_config(str(endpoint.kubeconfig)) as connection:
        core, leases = client.CoreV1Api(connection), client.CoordinationV1Api(connection)

        def names() -> list[str]:
            listed = core.list_namespaced_config_map(namespace, _headers={"Accept-Encoding": "gzip"})
            return [one.metadata.name for one in listed.items]

        create(api, namespace, "first")
        assert names() == ["first"]
        with pytest.raises(client.ApiException, match=f"system:serviceaccount:{namespace}:reader"):
            leases.read_namespaced_lease("another", namespace)
        events = watch.Watch().stream(core.list_namespaced_config_map, namespace, resource_version=ANY_VERSION)
        with contextlib.closing(events):
            assert next(events)["object"].metadata.name == "first"
            create(api, namespace, "second")
            assert next(events)["object"].metadata.name == "second"
        assert names() == ["first", "second"]
        api.kill_api()
        try:
            assert leases.read_namespaced_lease("controller", namespace).metadata.name == "controller"
            with pytest.raises(MaxRetryError):
                names()
        finally:
            api.start_api()
        assert names() == ["first", "second"]
