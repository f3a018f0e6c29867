"""Replicas of a controller behind write gates, and what a real API server has stored for each of them."""

import contextlib
import os
import shutil
import signal
from collections.abc import Sequence
from pathlib import Path

from leaderlease.wire.spec import Spec
from support.apiserver import ApiServer
from support.endpoints import LeaseEndpoints, declare
from support.program import Program
from support.sidecars import ask
from support.waiting import PATIENCE_S, until

BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
REFUSED = "leaderlease_endpoint_refused_writes_total"
JUST_RENEWED_MS = range(200, 1_500)


class Replica:
    """An endpoint for the Lease ``controller``, and a program with its own service account, which may do anything.

    Attributes:
        program: It is not started yet.
    """

    def __init__(self, controller: Controller, name: str, gate: str) -> None:
        api, namespace = controller.api, controller.namespace
        self.name, self.namespace, self.folder = name, namespace, controller.folder / name
        self._api, self._since = api, api.audit_end()
        self.folder.mkdir(parents=True)
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        api.request("POST", accounts, {"metadata": {"name": name}})
        binding = {
            "metadata": {"name": f"{namespace}-{name}"},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": namespace}],
        }
        api.request("POST", BINDINGS, binding)
        self.user = f"system:serviceaccount:{namespace}:{name}"
        review = {"spec": {"user": self.user, "resourceAttributes": {"resource": "pods", "verb": "create"}}}
        reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        until("the binding is in force", lambda: api.request("POST", reviews, review)["status"]["allowed"])
        self.token = api.request("POST", f"{accounts}/{name}/token", {"spec": {}})["status"]["token"]
        (self.folder / "token").write_text(self.token)
        shutil.copy(api.home / "ca.crt", self.folder)
        options = ("--pass-through", str(self.folder / "shared"), "--gate-writes", gate)
        self.endpoint = controller.endpoints.make(name, controller.lease, *options)
        self.endpoint.variables = {
            "LEADERLEASE_SERVICE_ACCOUNT_DIR": str(self.folder),
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": api.url.rpartition(":")[2],
        }
        self.endpoint.start()
        self.program = Program(name, self.folder / "program.log")

    def run(self, command: Sequence[str]) -> None:
        """Start the program."""
        kubeconfig = str(self.endpoint.kubeconfig)
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "KUBECONFIG": kubeconfig}
        self.program.launch(command, environment, self.folder)

    def stored(self) -> list[str]:
        """Return when the API server has completed the program's successful writes, apart from Events."""
        return [
            one["stageTimestamp"]
            for one in self._api.audit(self._since)
            if one["user"].get("username") == self.user
            and one["verb"] not in ("get", "list", "watch")
            and one["objectRef"]["resource"] != "events"
            and one["responseStatus"]["code"] < 300
        ]

    def until_it_writes(self, timeout_s: float = PATIENCE_S, *, beyond: int | None = None) -> None:
        """Wait until more than ``beyond`` writes are stored, by default more than now."""
        before = len(self.stored()) if beyond is None else beyond

        def has_written() -> bool:
            assert self.program.is_running, self.program.tail()
            return len(self.stored()) > before

        until(f"{self.name} writes", has_written, timeout_s, poll_s=0.3)

    def refusals(self) -> int:
        """Return the counter of the endpoint's present process."""
        page = ask(self.endpoint.pod_port, "GET", "/metrics").body.decode()
        [line] = [one for one in page.splitlines() if one.startswith(REFUSED)]
        return int(float(line.split()[-1]))

    def freeze(self) -> None:
        """Stop the program between two renewals. In the middle of one, it would exit as soon as it wakes."""
        report = self.endpoint.report
        until(f"{self.name} has just renewed", lambda: report()["endpoint"]["last_request_ms"] in JUST_RENEWED_MS)
        self.program.signal(signal.SIGSTOP)

    def check_is_stopped_by_the_gate(self, successor: Replica, *, refused_before: int = 0) -> None:
        """Wait until the program has tried to write beside its successor, and check that nothing was stored."""
        until(f"{self.name} is refused", lambda: self.refusals() > refused_before, poll_s=0.1)
        self.program.kill()
        begun = min(successor.stored())
        assert [at for at in self.stored() if at > begun] == []
        assert successor.refusals() == 0


class Controller:
    """The replicas that compete for the lease and the Lease ``NAMESPACE/controller``."""

    def __init__(self, api: ApiServer, namespace: str, nodes: Sequence[str], folder: Path) -> None:
        self.api, self.namespace, self.folder = api, namespace, folder
        self.lease = f"{namespace}/controller"
        self.endpoints = LeaseEndpoints(folder, nodes)
        self._nodes = nodes
        self._cleanup = contextlib.ExitStack()
        self._cleanup.callback(self.endpoints.close)

    def declare(self, seconds: int) -> None:
        """Declare the lease."""
        declare(self._nodes, self.lease, Spec(seconds * 1_000))

    def replica(self, name: str, gate: str = "all") -> Replica:
        """Start an endpoint."""
        made = Replica(self, name, gate)
        # Shown if the test fails.
        self._cleanup.callback(lambda: print(f"--- {name}\n{made.endpoint.tail()}\n{made.program.tail()}"))
        self._cleanup.callback(made.program.kill)
        return made

    def close(self) -> None:
        """Kill all processes."""
        self._cleanup.close()
