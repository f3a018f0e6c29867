"""Pods that our webhook has injected. Their sidecar or program runs as a local process."""

import base64
import json
import sys
from typing import Any

import yaml

from support.installation import Installation, Process, Volume
from support.manual import ROOT


class AdmittedPod:
    """A pod that our webhook admitted, with the files and variables that a kubelet would provide.

    Args:
        installation: The running webhook, operator and nodes.
        bundle: The CA bundle with which the API server verifies the webhook.
        plain: The pod's metadata and spec. Its service account must exist.
    """

    def __init__(self, installation: Installation, bundle: bytes, plain: dict[str, Any]) -> None:
        self._installation, self._api, self._home = installation, installation.api, installation.home
        self._namespace, self.name = plain["metadata"]["namespace"], plain["metadata"]["name"]
        self._pods = f"/api/v1/namespaces/{self._namespace}/pods"
        answer = installation.review(plain, bundle)
        assert answer["allowed"], answer
        for one in json.loads(base64.b64decode(answer["patch"])):
            _, part, key = one["path"].split("/", 2)
            plain[part][key] = one["value"]
        body = self._api.request("POST", self._pods, plain)
        self.uid, self._spec = body["metadata"]["uid"], body["spec"]
        self._identity = Volume(self._home / f"{self.name}-identity")
        self.sync()

    def field(self, path: str) -> str:
        """Return a field of the pod's metadata, as the downward API does."""
        part, _, key = path.removeprefix("metadata.").removesuffix("']").partition("['")
        found = self._api.get(f"{self._pods}/{self.name}")["metadata"][part]
        return str(found.get(key, "") if key else found)

    def sync(self) -> None:
        """Update the injected volume from the pod's metadata, and with a new token."""
        volume = next(one for one in self._spec["volumes"] if one["name"] == "leaderlease-identity")
        files = {}
        for source in volume["projected"]["sources"]:
            if token := source.get("serviceAccountToken"):
                files[token["path"]] = self._token(token["audience"])
            for item in source.get("downwardAPI", {}).get("items", ()):
                files[item["path"]] = self.field(item["fieldRef"]["fieldPath"])
        self._identity.write({name: text.encode() for name, text in files.items()})

    def trusts(self) -> str:
        """Return the CA bundle in the pod's annotation."""
        return self.field("metadata.annotations['leaderlease.dev/ca']")

    def _token(self, audience: str) -> str:
        bound = {"kind": "Pod", "apiVersion": "v1", "name": self.name, "uid": self.uid}
        spec = {"audiences": [audience], "expirationSeconds": 3600, "boundObjectRef": bound}
        path = f"/api/v1/namespaces/{self._namespace}/serviceaccounts/{self._spec['serviceAccountName']}/token"
        body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}
        return str(self._api.request("POST", path, body)["status"]["token"])


class ExamplePod(AdmittedPod):
    """One pod of an example without a sidecar. Its LeaderLease gets ``timing``, and has the name of the pod."""

    def __init__(
        self, installation: Installation, bundle: bytes, *, namespace: str, file: str, timing: dict[str, str]
    ) -> None:
        objects = {one["kind"]: one for one in yaml.safe_load_all((ROOT / "examples" / file).read_text())}
        lease = objects["LeaderLease"]
        lease["spec"] |= timing
        installation.api.apply(lease, f"/apis/leaderlease.dev/v1alpha1/namespaces/{namespace}/leaderleases")
        installation.api.apply(objects["ServiceAccount"], f"/api/v1/namespaces/{namespace}/serviceaccounts")
        plain = objects["Deployment"]["spec"]["template"]
        plain["metadata"] |= {"name": lease["metadata"]["name"], "namespace": namespace}
        super().__init__(installation, bundle, plain)
        [app] = self._spec["containers"]
        mount = next(one for one in app["volumeMounts"] if one["name"] == "leaderlease-identity")
        moved = {mount["mountPath"]: str(self._identity.path)}
        self.environ = {
            one["name"]: moved[one["value"]]
            if "value" in one
            else self.field(one["valueFrom"]["fieldRef"]["fieldPath"])
            for one in app["env"]
        }
        if "ConfigMap" in objects:
            command = [sys.executable, "-u", "-c", objects["ConfigMap"]["data"]["app.py"]]
        else:
            command = [sys.executable, "-m", *app["command"], *app["args"]]
        self.process = Process(self.name, self._home, "127.0.0.1", [*installation.with_names, *command], self.environ)


class InjectedPod(AdmittedPod):
    """A pod with a sidecar for the lease ``billing``, which runs as the default service account."""

    def __init__(self, installation: Installation, bundle: bytes, namespace: str, name: str) -> None:
        metadata = {"name": name, "namespace": namespace, "labels": {"leaderlease.dev/inject": "billing"}}
        spec = {"serviceAccountName": "default", "nodeName": "node-1", "containers": [{"name": "app", "image": "app"}]}
        super().__init__(installation, bundle, {"metadata": metadata, "spec": spec})
        self.process = self._sidecar(self._spec["initContainers"][0])

    def _sidecar(self, container: dict[str, Any]) -> Process:
        moved = {
            "/var/run/secrets/leaderlease.dev": str(self._identity.path),
            "/var/lib/leaderlease": str(self._home / f"{self.name}-state"),
            "/leaderlease/": f"{self._home}/{self.name}-",
            "127.0.0.1:4040": "127.0.0.1:0",
            ":4041": "127.0.0.1:0",
        }
        arguments = []
        for argument in container["args"]:
            for path, real in moved.items():
                argument = argument.replace(path, real) if argument.startswith(path) else argument
            arguments.append(argument)
        environ = {"POD_NAME": self.name, "POD_NAMESPACE": self._namespace, "POD_UID": self.uid, "NODE_NAME": "node-1"}
        return self._installation.run(self.name, arguments, environ)

    def leader(self) -> dict[str, Any]:
        """Return the contents of the leader file that the application reads."""
        try:
            return dict(json.loads((self._home / f"{self.name}-leader.json").read_text()))
        except OSError:
            return {}
