"""CPU time of an idle installation, and the operator's memory by the number of LeaderLeases.

    make bench-idle PARTS='cpu memory'

Three nodes and two operator replicas talk over TLS, beside a real API server. No pod runs. For the memory, each
LeaderLease is held, and has two ready pods with an injected sidecar.
"""

import argparse
import asyncio
import contextlib
import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import yaml
from checkouts import HERE, add_checkouts, environments, millicores, spread

import leaderlease
from leaderlease.cli.bench.sessions import CA_FILE, tls_options
from leaderlease.local.quorum import LocalQuorum
from support.apiserver import ApiServer
from support.operators import Replica
from support.releases import Code
from support.waiting import until

GROUP = "/apis/leaderlease.dev/v1alpha1"
SETTLE_S = 10
REST_S = 15
RUNS = 3
SIZES = (0, 100, 1_000)
QUIET_S = 5
TIMEOUT_S = 900


@dataclass
class Installation:
    """The running processes of one checkout. Its LeaderLeases are in the namespace ``name``."""

    name: str
    quorum: LocalQuorum
    replicas: list[Replica]


@contextlib.contextmanager
def control_plane(home: Path) -> Iterator[ApiServer]:
    """Run an API server that serves the CRDs."""
    api = ApiServer(home)
    try:
        api.start()
        for file in (HERE / "manifests" / "crd").glob("*.yaml"):
            api.apply(yaml.safe_load(file.read_text()), "/apis/apiextensions.k8s.io/v1/customresourcedefinitions")
        until("the CRDs are served", lambda: all(api.get(f"{GROUP}/leader{kind}") for kind in ("leases", "quorums")))
        yield api
    finally:
        api.stop()


@contextlib.contextmanager
def installation(api: ApiServer, name: str, checkout: Path, *flags: str) -> Iterator[Installation]:
    """Run the nodes of this checkout, and two replicas of the operator in ``checkout``."""
    home = api.home / name
    home.mkdir()
    api.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}, "/api/v1/namespaces")
    tls = tls_options(home)
    with contextlib.ExitStack() as stack:
        quorum = stack.enter_context(LocalQuorum(home, options=tls))
        options = [f"--quorum={name}={','.join(quorum.endpoints)}", f"--lease-quorum={name}", *flags]
        options += [f"--namespace={name}", f"--watch-namespace={name}", f"--tls-ca={home / CA_FILE}"]
        replicas = []
        for number in range(2):
            replicas.append(Replica(api, home, f"{name}-{number}", options, code=Code(checkout)))
            stack.callback(replicas[-1].stop)
            until("the replica is ready", lambda: replicas[-1].http("/readyz") == "ok\n", TIMEOUT_S)
        until("the first replica is active", lambda: replicas[0].is_active)
        yield Installation(name, quorum, replicas)


def measure_cpu(installations: dict[str, Installation]) -> None:
    """Print the CPU time of the nodes and of each replica."""
    processes = {}
    for checkout, one in installations.items():
        processes |= {(checkout, "three nodes", node.name): node.process for node in one.quorum.nodes if node.process}
        processes[checkout, "active replica", ""] = one.replicas[0].process
        processes[checkout, "standby replica", ""] = one.replicas[1].process
    time.sleep(SETTLE_S)
    runs = [millicores(processes, REST_S) for _ in range(RUNS)]
    for checkout in installations:
        for part in ("three nodes", "active replica", "standby replica", "all"):
            keys = [key for key in processes if key[0] == checkout and part in (key[1], "all")]
            print(f"{checkout}, {part}: {spread([sum(run[key] for key in keys) for run in runs])} millicores")


def injected_pod(lease: str) -> str:
    """Return a pod with a sidecar for this lease, as JSON."""
    metadata = {"name": "POD", "labels": {"app": lease, "leaderlease.dev/inject": lease}}
    spec = {"serviceAccountName": "default", "containers": [{"name": "app", "image": "app"}]}
    pod = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    inject = [sys.executable, "-m", "leaderlease", "inject", "-f-", "--endpoints=node:7400", "--image=sidecar:1"]
    return subprocess.run(inject, input=pod, capture_output=True, text=True, check=True).stdout


def create_leases(api: ApiServer, one: Installation, names: list[str]) -> None:
    """Create LeaderLeases with their pods, and wait until the operator has nothing left to write."""
    template = injected_pod("placeholder")
    pods = f"/api/v1/namespaces/{one.name}/pods"
    ready = {"status": {"phase": "Running", "podIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]}}
    for name in names:
        body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": {"name": name}}
        spec = {"quorum": one.name, "leaseDuration": "120s"}
        api.request("POST", f"{GROUP}/namespaces/{one.name}/leaderleases", body | {"spec": spec})
        for pod in (f"{name}-0", f"{name}-1"):
            api.request("POST", pods, json.loads(template.replace("placeholder", name).replace('"POD"', f'"{pod}"')))
            api.request("PATCH", f"{pods}/{pod}/status", ready, content="application/merge-patch+json")
    settle(one)


def settle(one: Installation) -> None:
    """Wait until the active replica has sent no request for a while."""

    def is_quiet() -> bool:
        before = one.replicas[0].count("leaderlease_api_requests_total")
        time.sleep(QUIET_S)
        return 0 < before == one.replicas[0].count("leaderlease_api_requests_total")

    until("the operator is quiet", is_quiet, TIMEOUT_S)


async def measure_memory(api: ApiServer, checkout: str, one: Installation) -> None:
    """Print the memory of each replica, with more and more LeaderLeases."""
    held: list[leaderlease.Lease] = []
    async with leaderlease.connect(one.quorum.endpoints, tls=(None, None, one.quorum.data / CA_FILE)) as client:
        for size in SIZES:
            names = [f"app-{number}" for number in range(len(held), size)]
            await asyncio.to_thread(create_leases, api, one, names)
            held += [await client.acquire(f"{one.name}/{name}", f"{name}-0") for name in names]
            await asyncio.to_thread(settle, one)
            for role, replica in zip(("active", "standby"), one.replicas, strict=True):
                now, peak = memory_mib(replica)
                print(f"{checkout}, {size:,} LeaderLeases, {role}: {now:.0f} MiB, at most {peak:.0f}", flush=True)


def memory_mib(replica: Replica) -> tuple[float, float]:
    """Return the resident memory of a replica, and its peak."""
    kib = dict(re.findall(r"(VmRSS|VmHWM):\s+(\d+)", Path(f"/proc/{replica.process.pid}/status").read_text()))
    return int(kib["VmRSS"]) / 1024, int(kib["VmHWM"]) / 1024


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--part", action="append", choices=("cpu", "memory"), help="by default, both")
    add_checkouts(parser)
    arguments = parser.parse_args()
    parts = arguments.part or ("cpu", "memory")
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(control_plane(Path(stack.enter_context(tempfile.TemporaryDirectory()))))
        installations = {}
        for number, (checkout, variables) in enumerate(environments(arguments.beside).items()):
            root = Path(variables["PYTHONPATH"]).parent
            installations[checkout] = stack.enter_context(installation(api, f"bench-{number}", root))
        if "cpu" in parts:
            measure_cpu(installations)
        if "memory" in parts:
            for checkout, one in installations.items():
                asyncio.run(measure_memory(api, checkout, one))


if __name__ == "__main__":
    main()
