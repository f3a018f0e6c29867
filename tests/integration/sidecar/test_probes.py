"""The start hook and the probe of an injected container, against real sidecars and Lease endpoints."""

import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.controller.injection.inject import inject
from leaderlease.conventions.sidecar import FILE_TERMINATING
from support import pods
from support.application import Application
from support.durations import LONG_LEASE
from support.endpoints import LeaseEndpoint
from support.processes import Quorum
from support.program import Program, free_ports
from support.releases import RELEASES, unpack
from support.sidecars import Sidecar, Sidecars
from support.waiting import PATIENCE_S, until

# --- startup -----------------------------------------------------------------------------------------------------


def start_hook(pod_port: int, **annotations: str) -> subprocess.Popen[str]:
    """Start the ``postStart`` hook or the startup probe of a pod with this ``pod-port``, as the kubelet does."""
    ours = pods.sidecar(inject(pods.make(pod_port=str(pod_port), **annotations), pods.INJECTION))
    command = (ours.get("startupProbe") or ours["lifecycle"]["postStart"])["exec"]["command"]
    return subprocess.Popen(command, env={"PATH": str(Path(sys.executable).parent)}, stderr=subprocess.PIPE, text=True)


def outcome(hook: subprocess.Popen[str]) -> tuple[int, int]:
    """Return the exit code of a hook, and the number of lines that it has printed."""
    _, errors = hook.communicate(timeout=PATIENCE_S)
    return hook.returncode, len(errors.splitlines())


@pytest.mark.parametrize(
    "limit", [pytest.param("1", id="hook"), pytest.param("10m", id="probe", marks=pytest.mark.slow)]
)
def test_start_hook_waits_for_the_sidecar_but_not_for_a_quorum(sidecars: Sidecars, limit: str) -> None:
    pod_port, nowhere = free_ports(2)
    hook = start_hook(pod_port, resources_limits_cpu=limit)
    sidecars.start("pod-a", "starting", "--listen-pod", f":{pod_port}", "--endpoints", f"127.0.0.1:{nowhere}")
    assert outcome(hook) == (0, 0)


def test_start_hook_needs_more_than_an_open_port() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        hook = start_hook(server.getsockname()[1])
        server.settimeout(PATIENCE_S)
        for answer in (b"", b"HTTP/1.1 404 Not Found\r\n\r\n", b"HTTP/1.1 200 OK\r\n\r\n"):
            with server.accept()[0] as connection:
                connection.recv(1_024)
                connection.sendall(answer)
        assert outcome(hook) == (0, 0)


@pytest.mark.parametrize("is_open", [False, True], ids=["closed port", "no answer"])
def test_start_hook_fails_at_its_limit(monkeypatch: pytest.MonkeyPatch, is_open: bool) -> None:
    monkeypatch.setattr("leaderlease.controller.injection.inject.STARTUP_S", 0.2)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if is_open:
            server.listen()
        assert outcome(start_hook(server.getsockname()[1])) == (1, 1)


@pytest.mark.slow
def test_start_hook_ends_when_the_lease_endpoint_answers(nodes: Quorum, tmp_path: Path) -> None:
    endpoint = LeaseEndpoint(tmp_path, "pod-a", "test/served", "test/lock", ("--endpoints", nodes.endpoints[0]))
    try:
        annotations = {"lease_endpoint": "test/lock", "pass_through": "false"}
        assert outcome(start_hook(endpoint.start().pod_port, **annotations)) == (0, 0)
    finally:
        endpoint.kill()


@pytest.mark.slow
def test_start_hook_ends_with_the_sidecar_of_the_previous_release(tmp_path: Path) -> None:
    code = unpack(RELEASES[-1])
    port, pod_port, nowhere = free_ports(3)
    addresses = ("--listen", f"127.0.0.1:{port}", "--listen-pod", f":{pod_port}", "--endpoints", f"127.0.0.1:{nowhere}")
    sidecar = Program("sidecar", tmp_path / "sidecar.log")
    sidecar.launch([*code.command, "sidecar", "--lease", "test/old", *addresses], code.environment())
    try:
        assert outcome(start_hook(pod_port)) == (0, 0)
    finally:
        sidecar.kill()


# --- readiness ---------------------------------------------------------------------------------------------------


def run_stop_hook(sidecar: Sidecar) -> None:
    """Run the ``preStop`` hook, as a kubelet does that is restarted before it sends a signal."""
    (sidecar.state / FILE_TERMINATING).touch()
    until("the sidecar has seen the hook", lambda: "preStop" in sidecar.output)


def until_unready(sidecar: Sidecar) -> str:
    """Wait until the readiness probe fails, and return the reason."""
    until("it is unready", lambda: sidecar.ask("GET", "/readyz").status == 503)
    assert sidecar.ask("GET", "/livez").status == 200
    return str(sidecar.ask("GET", "/readyz").json["error"])


def test_sidecar_that_no_longer_competes_is_ready_only_while_it_holds_a_lease(sidecars: Sidecars) -> None:
    with closing(Application().start()) as application:
        drain = ("--drain", f"tcp://127.0.0.1:{application.port}")
        holder = sidecars.start("pod-a", "forgotten", *drain)
        holder.until_leader()
        standby = sidecars.start("pod-b", "forgotten", *drain)
        until("the standby knows the leader", lambda: standby.document()["leader"] == "pod-a")
        assert standby.ask("GET", "/readyz").status == 200

        (standby.state / FILE_TERMINATING).touch()
        reason = until_unready(standby)
        assert "delete" in reason
        until("its status has the reason", lambda: standby.document()["reason"] == reason)

        run_stop_hook(holder)
        assert (holder.is_leader(), holder.ask("GET", "/readyz").status) == (True, 200)
        assert holder.release("forgotten").status == 200
        assert until_unready(holder) == reason


@pytest.mark.slow
def test_sidecar_that_takes_no_more_shards_is_ready_only_while_it_owns_one(nodes: Quorum, sidecars: Sidecars) -> None:
    with blocking.connect(nodes.endpoints) as client:
        client.declare("test/leaving", duration=LONG_LEASE, shards=1)
    sidecar = Sidecar(
        sidecars.directory, "pod-a", ("--shards", "test/leaving", "--app-port=none", "--endpoints", sidecars.endpoints)
    )
    try:
        sidecar.start()
        [shard] = until("it owns the shard", lambda: sidecar.ask("GET", "/v1/shards/leaving").json["mine"])
        run_stop_hook(sidecar)
        assert sidecar.ask("GET", "/readyz").status == 200
        assert sidecar.ask("POST", f"/v1/leases/leaving/release?shard=0&term={shard['term']}").status == 200
        assert until_unready(sidecar) == sidecar.ask("GET", "/v1/shards/leaving").json["reason"]
    finally:
        sidecar.kill()
