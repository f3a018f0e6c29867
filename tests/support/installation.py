"""Runs the rendered chart as local processes, with the chart's names, environment and mounted Secrets.

A hosts file in a mount namespace is the cluster's DNS, and ``Kubelet`` keeps the files of mounted Secrets up to date.
"""

import base64
import itertools
import json
import os
import socket
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from support.apiserver import ApiServer
from support.helm import pick
from support.mirror import series
from support.program import Program
from support.waiting import until

READY_S = 120.0
_networks = itertools.count(os.getpid())
_versions = itertools.count(1)


def in_mount_namespace() -> list[str]:
    """Return the prefix that gives a command its own mounts."""
    return ["unshare", "--mount", *(() if os.geteuid() == 0 else ("--user", "--map-root-user"))]


def can_have_hosts() -> bool:
    """Return whether a process on this machine can be given its own hosts file."""
    return subprocess.run([*in_mount_namespace(), "true"], capture_output=True, check=False).returncode == 0


class Volume:
    """A directory that is updated as a kubelet would update it: atomically, by renaming a symlink."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._content: dict[str, bytes] = {}

    def write(self, content: Mapping[str, bytes]) -> bool:
        """Write ``content`` to the volume, and return whether the content changed."""
        if self._content == dict(content):
            return False
        self._content = dict(content)
        version = self.path / f"..{next(_versions)}"
        version.mkdir(parents=True)
        for name, value in content.items():
            (version / name).write_bytes(value)
        link = self.path / "..tmp"
        link.symlink_to(version.name)
        link.rename(self.path / "..data")
        for name in content:
            if not (self.path / name).is_symlink():
                (self.path / name).symlink_to(f"..data/{name}")
        return True


class Process(Program):
    """The process of one container.

    Attributes:
        address: The IP address of its pod.
    """

    def __init__(self, name: str, home: Path, address: str, command: list[str], environ: Mapping[str, str]) -> None:
        super().__init__(name, home / f"{name}.log")
        self.address = address
        self._command, self._environ = command, dict(environ)

    def start(self) -> None:
        """Start the process."""
        inherited = {key: value for key, value in os.environ.items() if not key.startswith(("LEADERLEASE_", "KUBE"))}
        self.launch(self._command, {**inherited, **self._environ})

    def get(self, port: int, path: str) -> str:
        """Return the body of an HTTP GET, or an empty string if the request fails."""
        assert self.is_running, f"{self.name} ended:\n{self.tail()}"
        try:
            with urllib.request.urlopen(f"http://{self.address}:{port}{path}", timeout=5) as answer:
                return str(answer.read().decode())
        except urllib.error.HTTPError as error:
            error.close()
            return ""
        except OSError:
            return ""

    def metric(self, port: int, name: str) -> float:
        """Return the current value of the named metric."""
        return series(self.get(port, "/metrics"), name)


class Installation:
    """A local installation of the chart, consisting of the nodes and one operator replica.

    Args:
        api: The API server that stores the Secrets.
        objects: The rendered chart.
        home: The directory for all files.
        namespace: The namespace of the release.
    """

    def __init__(self, api: ApiServer, objects: list[dict[str, Any]], home: Path, namespace: str) -> None:
        self.api, self.home, self.namespace = api, home, namespace
        self._objects = objects
        # Use a separate loopback subnet, so that the chart's ports are free.
        number = next(_networks) % 60_000
        self._prefix = f"127.{2 + number // 250}.{1 + number % 250}"
        self._mounts: dict[str, Volume] = {}
        home.mkdir(parents=True, exist_ok=True)
        self.hosts = home / "hosts"
        script = 'mount --bind "$0" /etc/hosts && exec "$@"'
        self.with_names = [*in_mount_namespace(), "sh", "-c", script, str(self.hosts)]
        """The prefix that lets a command resolve the cluster's names."""
        nodes = pick(self._objects, "StatefulSet")
        self.nodes = [self._node(nodes, i) for i in range(nodes["spec"]["replicas"])]
        service = nodes["spec"]["serviceName"]
        lines = ["127.0.0.1 localhost"]
        lines += [f"{node.address} {node.name}.{service}.{namespace}.svc" for node in self.nodes]
        lines += [f"{self.nodes[0].address} {service.removesuffix('-node')}.{namespace}.svc"]
        self.hosts.write_text("\n".join([*lines, ""]))
        self.operator = self._operator(pick(self._objects, "Deployment", "-operator"))

    def start(self) -> None:
        """Start all processes, and wait until they are ready."""
        self.sync()
        for process in (*self.nodes, self.operator):
            process.start()
        for node in self.nodes:
            self.until_ready(node)
        until(f"the operator is ready: {self.operator.tail()}", lambda: self.operator.get(7403, "/readyz"), READY_S)

    def stop(self) -> None:
        """Stop all processes."""
        for process in (self.operator, *self.nodes):
            process.stop()

    def until_ready(self, node: Process) -> None:
        """Wait until a node is ready."""
        until(f"{node.name} is ready: {node.tail()}", lambda: node.get(7402, "/readyz"), READY_S)

    def sync(self) -> None:
        """Copy the Secrets into the mounted volumes, as a kubelet does within a minute or two."""
        for name, volume in self._mounts.items():
            body = self.api.request("GET", f"/api/v1/namespaces/{self.namespace}/secrets/{name}")
            volume.write({key: base64.b64decode(value) for key, value in body["data"].items()})

    def renew(self) -> None:
        """Update the mounted Secrets, and wait until all nodes have reloaded them."""
        processes = [(node, 7402) for node in self.nodes]
        before = [node.metric(port, "leaderlease_certificate_reloads_total") for node, port in processes]
        self.sync()
        for (node, port), count in zip(processes, before, strict=True):
            until(
                f"{node.name} uses the new files",
                lambda node=node, port=port, count=count: (
                    node.metric(port, "leaderlease_certificate_reloads_total") > count
                ),
            )

    def restart_nodes(self) -> None:
        """Restart the nodes one at a time, waiting for each to become ready."""
        for node in self.nodes:
            node.stop()
            node.start()
            self.until_ready(node)

    def run(self, name: str, arguments: list[str], environ: Mapping[str, str]) -> Process:
        """Return an agent process that can resolve the cluster's DNS names, without starting it."""
        return Process(name, self.home, "127.0.0.1", self._command(arguments), environ)

    def review(self, pod: Mapping[str, Any], bundle: bytes) -> dict[str, Any]:
        """Send a pod to the webhook as the API server would, trusting ``bundle``, and return the response."""
        webhook = pick(self._objects, "MutatingWebhookConfiguration")["webhooks"][0]
        name = webhook["clientConfig"]["service"]["name"]
        kind = {"group": "", "version": "v1", "kind": "Pod"}
        asked = {"uid": "1", "kind": kind, "operation": "CREATE", "namespace": pod["metadata"]["namespace"]}
        body = json.dumps({"apiVersion": "admission.k8s.io/v1", "request": {**asked, "object": dict(pod)}}).encode()
        context = ssl.create_default_context(cadata=bundle.decode())
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # The API server requires no key identifiers.
        head = f"POST /mutate HTTP/1.1\r\nHost: {name}\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
        with (
            socket.create_connection((self.operator.address, 9443), 10) as raw,
            context.wrap_socket(raw, server_hostname=f"{name}.{self.namespace}.svc") as connection,
        ):
            connection.sendall(head.encode() + body)
            answer = b"".join(iter(lambda: connection.recv(65_536), b""))
        return dict(json.loads(answer.partition(b"\r\n\r\n")[2])["response"])

    # --- inside ----------------------------------------------------------------------------------------------

    def _command(self, arguments: list[str]) -> list[str]:
        return [*self.with_names, sys.executable, "-m", "leaderlease", *arguments]

    def _container(self, workload: Mapping[str, Any], pod: str, address: str, paths: dict[str, str]) -> Process:
        spec = workload["spec"]["template"]["spec"]
        (container,) = spec["containers"]
        secrets = {one["name"]: one["secret"]["secretName"] for one in spec["volumes"] if "secret" in one}
        for mount in container["volumeMounts"]:
            if mount["name"] in secrets:
                name = secrets[mount["name"]]
                volume = self._mounts.setdefault(name, Volume(self.home / "secrets" / name))
                paths[mount["mountPath"]] = str(volume.path)
            elif mount["name"] == "known":
                # An optional ConfigMap that does not exist is an empty folder.
                (self.home / "known" / pod).mkdir(parents=True, exist_ok=True)
                paths[mount["mountPath"]] = str(self.home / "known" / pod)
        environ = dict(pick(self._objects, "ConfigMap", "-node")["data"]) if "envFrom" in container else {}
        for one in container["env"]:
            if "configMapKeyRef" in one.get("valueFrom", {}):
                continue  # optional, and absent until a cluster is abandoned
            value = one.get("value", "")
            if "valueFrom" in one:
                field = one["valueFrom"]["fieldRef"]["fieldPath"]
                value = {"metadata.name": pod, "metadata.namespace": self.namespace}[field]
            for path, real in paths.items():
                if value.startswith(f"{path}/"):
                    value = real + value.removeprefix(path)
            environ[one["name"]] = value.replace("*:", f"{address}:")
        environ.pop("LEADERLEASE_AWAIT_PERMIT", None)  # without pods, the operator cannot issue permits
        return Process(pod, self.home, address, self._command(container["args"]), environ)

    def _node(self, workload: Mapping[str, Any], ordinal: int) -> Process:
        pod, disk = f"{workload['metadata']['name']}-{ordinal}", self.home / f"disk-{ordinal}"
        disk.mkdir()
        return self._container(workload, pod, f"{self._prefix}.{10 + ordinal}", {"/var/lib/leaderlease": str(disk)})

    def _operator(self, workload: Mapping[str, Any]) -> Process:
        config = self.home / "config"
        config.mkdir()
        for name, text in pick(self._objects, "ConfigMap", "-operator")["data"].items():
            (config / name).write_text(text)
        made = self._container(workload, "operator", f"{self._prefix}.5", {"/etc/leaderlease/config": str(config)})
        made._environ["LEADERLEASE_KUBECONFIG"] = str(self.api.kubeconfig)
        roles = [one for one in self._objects if one["kind"] == "ClusterRole"]
        for role in roles:
            self.api.apply(role, "/apis/rbac.authorization.k8s.io/v1/clusterroles")
        assert yaml.safe_load((config / "quorum.yaml").read_text())["kind"] == "LeaderQuorum"
        return made
