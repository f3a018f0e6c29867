"""Real ``leaderlease lease-endpoint`` processes, and a client that speaks to them as an elector does."""

import asyncio
import http.client
import json
import os
import re
import ssl
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from leaderlease.client.queries import declare_spec
from leaderlease.client.sdk import connect
from leaderlease.wire.spec import Spec
from support.program import Program, free_ports
from support.sidecars import Reply, ask, ask_over
from support.waiting import PATIENCE_S, until

LISTENING = re.compile(r"listening on \S+:(\d+) \((--listen(?:-pod)?)\)")
SERVING = "serving the Lease"


def lease_path(lease: str) -> str:
    """Return the path of the Kubernetes Lease ``NAMESPACE/NAME``."""
    namespace, _, name = lease.partition("/")
    return f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}"


def code_of(reply: Reply) -> tuple[int, str]:
    """Return the status of an answer and, if it is a refusal, the endpoint's code."""
    return reply.status, "" if reply.status == 200 else reply.json["details"]["causes"][0]["reason"]


def declare(endpoints: str | Sequence[str], lease: str, spec: Spec) -> None:
    """Declare a lease as the operator does, which alone can set ``replaces``."""

    async def write() -> None:
        async with connect(endpoints, wait=PATIENCE_S) as client:
            await declare_spec(client, lease, spec)

    asyncio.run(write())


class LeaseEndpoint(Program):
    """An endpoint process. A restart keeps its state directory and its port.

    Attributes:
        port: The port for the program.
        pod_port: The read-only port.
        kubeconfig: The file of ``--write-kubeconfig``.
    """

    def __init__(self, directory: Path, identity: str, lease: str, serve_as: str, options: Sequence[str]) -> None:
        super().__init__(identity, directory / f"{identity}.log")
        self.identity = identity
        self.lease = lease
        self.serve_as = serve_as
        self.options = list(options)
        self.state = directory / f"{identity}.state"
        self.kubeconfig = directory / f"{identity}.kubeconfig"
        self.variables: dict[str, str] = {}
        self.port = 0
        self.pod_port = 0

    def start(self) -> LeaseEndpoint:
        """Start the endpoint, and wait until it listens."""
        command = [sys.executable, "-m", "leaderlease", "lease-endpoint", "--identity", self.identity]
        command += ["--lease", self.lease, "--serve-as", self.serve_as, "--state-dir", str(self.state)]
        command += ["--listen", f"127.0.0.1:{self.port or free_ports(1)[0]}", "--listen-pod", "127.0.0.1:0"]
        command += ["--write-kubeconfig", str(self.kubeconfig), *self.options]
        began_at = len(self.output)
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("LEADERLEASE_", "POD_", "KUBERNETES_"))}
        self.launch(command, inherited | self.variables)

        def ports() -> dict[str, int]:
            output = self.output[began_at:]
            assert self.is_running, f"{self.identity} exited during startup:\n{output}"
            return {flag: int(port) for port, flag in LISTENING.findall(output)} if SERVING in output else {}

        found = until(f"{self.identity} listens", ports)
        self.port, self.pod_port = found["--listen"], found["--listen-pod"]
        return self

    @property
    def path(self) -> str:
        """The path of the served Lease."""
        return lease_path(self.serve_as)

    def ask(self, method: str, path: str, body: str | bytes | None = None, **headers: str) -> Reply:
        """Send a plain HTTP request over a new connection."""
        return ask(self.port, method, path, body, **headers)

    def ask_securely(self, method: str, path: str, body: str | None = None, **headers: str) -> Reply:
        """Send a request over a new connection to an endpoint with ``--pass-through``."""
        directory = Path(self.options[self.options.index("--pass-through") + 1])
        tls = ssl.create_default_context(cafile=directory / "ca.crt")
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=PATIENCE_S, context=tls)
        return ask_over(connection, method, path, body, **headers)

    def get(self) -> dict[str, Any]:
        """Return the Lease."""
        reply = self.ask("GET", self.path)
        assert reply.status == 200, reply
        return reply.json

    def holder(self) -> str:
        """Return the Lease's ``holderIdentity``."""
        return self.get()["spec"]["holderIdentity"]

    def body(self, holder: str, duration_s: int = 2, version: str = "") -> str:
        """Return the body of a PUT."""
        namespace, _, name = self.serve_as.partition("/")
        return json.dumps(
            {
                "apiVersion": "coordination.k8s.io/v1",
                "kind": "Lease",
                "metadata": {"namespace": namespace, "name": name, "resourceVersion": version},
                "spec": {"holderIdentity": holder, "leaseDurationSeconds": duration_s},
            }
        )

    def put(self, holder: str, duration_s: int = 2, version: str = "") -> Reply:
        """Claim, renew or, with an empty ``holder``, release the Lease."""
        return self.ask("PUT", self.path, self.body(holder, duration_s, version), Content_Type="application/json")

    def until_answer(self, wanted: tuple[int, str], holder: str, duration_s: int = 2) -> Reply:
        """Repeat a write until it gets this status and code. An elector also repeats a write that got 409."""

        def look() -> Reply | None:
            reply = self.put(holder, duration_s)
            assert code_of(reply) == wanted or reply.status == 409, reply
            return reply if code_of(reply) == wanted else None

        return until(f"{holder} gets {wanted} from {self.identity}", look)

    def until_accepted(self, holder: str, duration_s: int = 2) -> int:
        """Repeat a write until it is accepted, and return the term."""
        return int(self.until_answer((200, ""), holder, duration_s).json["metadata"]["resourceVersion"])

    def until_saved(self) -> None:
        """Wait until the claim is in the state directory. The endpoint answers the program before that."""
        until(f"{self.identity} has saved its claim", lambda: list(self.state.glob("*.nonce")))

    def report(self) -> dict[str, Any]:
        """Return the document of the read-only port."""
        return ask(self.pod_port, "GET", f"/v1/leases/{self.lease.partition('/')[2]}").json


class LeaseEndpoints:
    """Creates and cleans up the endpoints of a test."""

    def __init__(self, directory: Path, endpoints: Sequence[str]) -> None:
        self.directory = directory
        self.endpoints = ",".join(endpoints)
        self._all: list[LeaseEndpoint] = []

    def make(self, identity: str, lease: str, *options: str, serve_as: str = "") -> LeaseEndpoint:
        """Create an endpoint for the lease ``NAMESPACE/NAME`` without starting it."""
        all_options = ["--endpoints", self.endpoints, *options]
        made = LeaseEndpoint(self.directory, identity, lease, serve_as or lease, all_options)
        self._all.append(made)
        return made

    def start(self, identity: str, lease: str, *options: str, serve_as: str = "") -> LeaseEndpoint:
        """Create an endpoint, start it, and wait until it listens."""
        return self.make(identity, lease, *options, serve_as=serve_as).start()

    def close(self) -> None:
        """Kill all endpoints."""
        for endpoint in self._all:
            endpoint.kill()
