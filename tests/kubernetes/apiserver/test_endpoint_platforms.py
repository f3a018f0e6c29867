"""The Lease endpoint on platforms that change every pod. A second webhook imitates them at a real API server (L15).

Gardener and AKS set KUBERNETES_SERVICE_HOST to a DNS name. OpenShift adds a file to the service account's volume.
"""

import base64
import contextlib
import json
import ssl
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import msgspec
import pytest
import trustme
from kubernetes import client, config

from apiserver.test_inject import WEBHOOKS, create, injector, pod
from apiserver.test_inject_endpoint import DRY, SHOP, accounts, api, shop
from leaderlease.controller.injection.inject import inject
from leaderlease.controller.kube.pods import containers_of
from leaderlease.local.ports import free_ports
from support.apiserver import ApiServer
from support.endpoints import LeaseEndpoints
from support.pods import INJECTION
from support.waiting import until

__all__ = ["api", "injector", "shop"]

pytestmark = pytest.mark.timeout(180)

HOST, PORT = "KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"
NAMED = {"name": HOST, "value": "localhost"}
ORDERS = {"before": "a-platform", "after": "z-platform"}
"""The API server calls webhooks in the order of these names."""
HABITS: dict[str, Callable[[list[Any]], list[Any]]] = {
    "adds": lambda env: env if any(one["name"] == HOST for one in env) else [*env, NAMED],
    "replaces": lambda env: [*(one for one in env if one["name"] != HOST), NAMED],
    "appends": lambda env: [*env, NAMED],
}
SERVICE_CA = {"name": "openshift-service-ca.crt", "items": [{"key": "service-ca.crt", "path": "service-ca.crt"}]}


class Platform(BaseHTTPRequestHandler):
    """Changes the variables of all containers as the pod's label ``habit`` says, and adds OpenShift's file."""

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        asked = review.pop("request")
        spec, habit = asked["object"]["spec"], HABITS[asked["object"]["metadata"]["labels"]["habit"]]
        for container in containers_of(spec):
            container["env"] = habit(container.get("env", []))
        for volume in (one for one in spec["volumes"] if one["name"].startswith("kube-api-access-")):
            volume["projected"]["sources"][3:] = [{"configMap": SERVICE_CA}]
        patch = base64.b64encode(json.dumps([{"op": "replace", "path": "/spec", "value": spec}]).encode()).decode()
        review["response"] = {"uid": asked["uid"], "allowed": True, "patchType": "JSONPatch", "patch": patch}
        body = json.dumps(review).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module", autouse=True)
def platform(api: ApiServer, shop: None) -> Iterator[None]:
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    with ThreadingHTTPServer(("127.0.0.1", 0), Platform) as server, contextlib.ExitStack() as stack:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        bundle = base64.b64encode(authority.cert_pem.bytes()).decode()
        for order, name in ORDERS.items():
            webhooks = [
                {
                    "name": f"{again.lower()}.example.com",
                    "admissionReviewVersions": ["v1"],
                    "sideEffects": "None",
                    "reinvocationPolicy": again,
                    "objectSelector": {"matchLabels": {"order": order, "again": again}},
                    "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["*"]}],
                    "clientConfig": {"url": f"https://127.0.0.1:{server.server_port}", "caBundle": bundle},
                }
                for again in ("Never", "IfNeeded")
            ]
            api.request("POST", WEBHOOKS, {"metadata": {"name": name}, "webhooks": webhooks})
        until("both are called", lambda: all(HOST in str(admit(api, pod(None), order=one)) for one in ORDERS))
        yield


def admit(api: ApiServer, body: Any, *, order: str = "before", habit: str = "adds", again: str = "Never") -> Any:
    body["metadata"]["labels"] |= {"order": order, "habit": habit, "again": again}
    return create(api, SHOP, body, DRY)


def address(container: Any) -> dict[str, str]:
    return {one["name"]: one["value"] for one in container["env"] if one["name"] in (HOST, PORT)}


def controller(injected_by: str) -> Any:
    body = pod(lease_endpoint="shop/old")
    in_manifest = msgspec.structs.replace(INJECTION, is_before_admission=True)
    return inject(body, in_manifest) if injected_by == "command" else body


@pytest.mark.parametrize("injected_by", ["webhook", pytest.param("command", marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    ("order", "habit", "again"),
    [
        *((order, habit, "Never") for order in ORDERS for habit in HABITS),
        *(("before", habit, "IfNeeded") for habit in HABITS),
        ("after", "adds", "IfNeeded"),
    ],
)
def test_l15_endpoint_gets_the_platforms_address_and_the_program_gets_the_endpoints(
    api: ApiServer, injected_by: str, order: str, habit: str, again: str
) -> None:
    endpoint, app = containers_of(admit(api, controller(injected_by), order=order, habit=habit, again=again)["spec"])
    assert address(endpoint) == {HOST: "localhost"}
    assert address(app) == {HOST: "127.0.0.1", PORT: "4042"}


@pytest.mark.parametrize("injected_by", ["webhook", pytest.param("command", marks=pytest.mark.slow)])
def test_l15_program_reaches_the_api_server_by_its_name_and_keeps_the_service_ca(
    api: ApiServer, tmp_path: Path, injected_by: str
) -> None:
    admitted = admit(api, controller(injected_by))
    token = api.request("POST", f"/api/v1/namespaces/{SHOP}/serviceaccounts/default/token", {"spec": {}})["status"]
    files = {"token": token["token"], "namespace": SHOP, "ca.crt": (api.home / "ca.crt").read_text()}
    files["service-ca.crt"] = "of OpenShift"
    # Write the volume as the kubelet does.
    account, shared = tmp_path / "account", tmp_path / "shared"
    (account / "..data").mkdir(parents=True)
    for [source] in map(dict.values, accounts(admitted)[1]["sources"]):
        for name in (item["path"] for item in source.get("items", [source])):
            (account / "..data" / name).write_text(files[name])
            (account / name).symlink_to(f"..data/{name}")

    with contextlib.closing(LeaseEndpoints(tmp_path, [f"127.0.0.1:{free_ports()}"])) as endpoints:
        endpoint = endpoints.make("one", "shop/old", "--pass-through", str(shared))
        endpoint.variables = {"LEADERLEASE_SERVICE_ACCOUNT_DIR": str(account), PORT: api.url.rpartition(":")[2]}
        endpoint.variables |= address(admitted["spec"]["initContainers"][0])
        with config.new_client_from_config(str(endpoint.start().kubeconfig)) as connection:
            assert client.CoreApi(connection).get_api_versions().versions == ["v1"]
    assert {path.name for path in shared.iterdir()} == set(files)
    assert (shared / "service-ca.crt").read_text() == "of OpenShift"
