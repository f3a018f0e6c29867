"""A real quorum with one lease, and pods that each consist of an endpoint and an elector."""

import contextlib
import os
import shutil
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from electors.beliefs import check_no_overlap
from electors.libraries import Elector, Times, command_of
from electors.tap import Tap
from leaderlease import blocking
from leaderlease.conventions.endpoint import PATH_SERVICE_ACCOUNT
from support.apiserver import ApiServer
from support.endpoints import LeaseEndpoints
from support.installation import in_mount_namespace
from support.kubeconfig import kubeconfig
from support.processes import Node, Quorum
from support.relay import Relay
from support.waiting import PATIENCE_S, until

LEASE = "shop/billing"
SERVED = "kube-system/billing-lock.example.com"
"""Camel can use only a Lease with a hyphen in its name."""
_MOUNT_ACCOUNT = (
    f"mount -t tmpfs none /var/run && mkdir -p {PATH_SERVICE_ACCOUNT} && "
    f'mount --bind "$0" {PATH_SERVICE_ACCOUNT} && exec "$@"'
)


@dataclass(frozen=True)
class Account:
    """A service account at a real API server."""

    api: ApiServer
    namespace: str
    token: str

    def write_volume(self, folder: Path) -> dict[str, str]:
        """Write the files that a kubelet would mount, and return the endpoint's variables."""
        folder.mkdir()
        (folder / "token").write_text(self.token)
        (folder / "namespace").write_text(self.namespace)
        shutil.copy(self.api.home / "ca.crt", folder)
        return {"LEADERLEASE_SERVICE_ACCOUNT_DIR": str(folder), **_in_cluster(int(self.api.url.rpartition(":")[2]))}


def _in_cluster(port: int) -> dict[str, str]:
    return {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(port)}


class Pod:
    """A running endpoint, with a relay of its own to the quorum.

    Attributes:
        elector: The latest run of the program.
        kubeconfig: The program's kubeconfig, unless it has the in-cluster configuration.
        volume: What is mounted in place of the service account, with the in-cluster configuration.
    """

    elector: Elector

    def __init__(self, world: World, folder: Path, name: str, *options: str, account: Account | None) -> None:
        folder.mkdir()
        self._world, self._folder, self._name = world, folder, name
        self.volume = folder / "mounted" if account else None
        self.relay = world.cleanup.enter_context(Relay(world.quorum.endpoints))
        endpoints = world.cleanup.enter_context(contextlib.closing(LeaseEndpoints(folder, self.relay.endpoints)))
        self.endpoint = endpoints.make(name, LEASE, *options, serve_as=SERVED)
        if account:
            self.endpoint.options += ["--pass-through", str(self.volume)]
            self.endpoint.variables = account.write_volume(folder / "account")
        self.kubeconfig = str(self.endpoint.start().kubeconfig)

    def start(self, library: str, *flags: str, identity: str | None = None, times: Times | None = None) -> Elector:
        """Start the program, by default with the pod's name as its identity. With ``""``, the program chooses."""
        command = [*command_of(library), "--lease", SERVED, *(times or self._world.times).flags, *flags]
        if identity != "":
            command += ["--identity", identity or self._name]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self._folder)}  # nothing that names another cluster
        if self.volume:
            command = [*in_mount_namespace(), "sh", "-c", _MOUNT_ACCOUNT, str(self.volume), *command]
            environment |= _in_cluster(self.endpoint.port)
        else:
            environment["KUBECONFIG"] = self.kubeconfig
        name = f"{self._name}-{library}-{len(self._world.electors)}"
        self.elector = Elector(name, self._folder / f"{name}.log", command, environment)
        self._world.electors.append(self.elector)
        self._world.cleanup.callback(self.elector.kill)
        return self.elector

    def until_it_campaigns(self) -> None:
        """Wait until the endpoint has had a request for the Lease."""
        until(f"{self._name} campaigns", lambda: self.endpoint.report()["endpoint"]["requests"], poll_s=0.1)

    def kill(self) -> None:
        """Kill the program and the endpoint, as a power loss does."""
        self.elector.kill()
        self.endpoint.kill()

    def delete(self) -> None:
        """Stop the program and then the endpoint, as a kubelet does."""
        self.elector.stop()
        assert self.endpoint.stop() == 0


class World:
    """Three nodes, and the pods that compete for ``LEASE``.

    Attributes:
        times: Those of the declaration, and the default for new electors.
        electors: Every program that was started.
    """

    times: Times

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.cleanup = contextlib.ExitStack()
        self.quorum = Quorum(folder / "quorum", auto_declare=False)
        self.pods: list[Pod] = []
        self.electors: list[Elector] = []

    def __enter__(self) -> Self:
        self.cleanup.enter_context(self.quorum)
        return self

    def __exit__(self, *unused: object) -> None:
        self.cleanup.close()

    @property
    def serving_node(self) -> Node:
        """The node that the endpoints use while it is healthy: the first in their list."""
        return self.quorum.nodes[0]

    def _connect(self) -> blocking.Client:
        return blocking.connect(self.quorum.endpoints[1:], timeout=PATIENCE_S)

    def declare(self, times: Times) -> None:
        """Declare the lease."""
        self.times = times
        with self._connect() as client:
            client.declare(LEASE, duration=f"{times.granted}s")

    def term(self) -> int:
        """Return the latest term, according to a majority."""
        with self._connect() as client:
            found = client.get(LEASE)
        assert found is not None
        return found.term

    def pod(self, name: str, *options: str, account: Account | None = None) -> Pod:
        """Start an endpoint, which passes other requests through if it has an ``account``."""
        self.pods.append(Pod(self, self._folder / f"pod-{len(self.pods)}", name, *options, account=account))
        return self.pods[-1]

    def leader_and_standby(self, library: str, times: Times, *options: str) -> tuple[Pod, Pod]:
        """Declare the lease, and return a pod that leads and one that campaigns."""
        self.declare(times)
        first, second = self.pod("a", *options), self.pod("b", *options)
        first.start(library).until("started")
        second.start(library)
        second.until_it_campaigns()
        assert first.elector.believes
        return first, second

    def tapped(self, times: Times) -> tuple[Pod, Tap]:
        """Declare the lease, and return a pod whose program will reach the endpoint through a tap."""
        self.declare(times)
        return self.tapped_pod("a")

    def tapped_pod(self, name: str) -> tuple[Pod, Tap]:
        """Start an endpoint whose program will reach it through a tap."""
        pod = self.pod(name)
        tap = self.cleanup.enter_context(Tap(pod.endpoint.port))
        pod.kubeconfig = kubeconfig(self._folder / f"tapped-{name}", {"server": f"http://127.0.0.1:{tap.port}"}, {})
        return pod, tap

    def begin_new_era(self) -> None:
        """Lose two of the three disks, and recover the quorum from the third."""
        for node in self.quorum.nodes:
            node.kill()
        for node in self.quorum.nodes[1:]:
            shutil.rmtree(node.data)
        for node in self.quorum.nodes:
            self.quorum.launch(node, "--era", "1", "--longest-grant", f"{self.times.granted}s")
        self.quorum.wait_ready()

    def check_keeps_leading(self, pod: Pod) -> None:
        """Watch the leader for longer than a lease lasts, and a library believes, without renewals."""
        end_s = time.monotonic() + self.times.granted + self.times.retry
        until("the watch ends", lambda: time.monotonic() > end_s or not pod.elector.believes, poll_s=0.2)
        assert pod.elector.believes, f"{pod.elector.name} has stopped leading"

    def check_beliefs(self) -> None:
        """Raise ``Violation`` if two programs have believed at the same time."""
        # In this order, a stop that precedes a start is read, too.
        led = [one for one in self.electors if one.logged("started")]
        check_no_overlap({one.name: one.entries for one in led})

    def print_logs(self) -> None:
        """Print the end of every program's and endpoint's log."""
        for program in (*(pod.endpoint for pod in self.pods), *self.electors):
            print(f"--- {program.log.relative_to(self._folder)}\n{program.tail(30)}")
