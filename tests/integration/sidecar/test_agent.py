"""Tests of real sidecars against a real quorum: election, restart, health, handover, shutdown and quorum loss."""

import contextlib
import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from leaderlease import blocking
from support import messages as said
from support.commands import Ran
from support.durations import LONG_LEASE, SHORT_LEASE, SHORT_LEASE_S
from support.processes import Quorum, boot_ms
from support.refusals import refused
from support.sidecars import Sidecar, Sidecars
from support.waiting import PATIENCE_S, until

SHORT = ("--duration", SHORT_LEASE)
QUICK_HANDOVER = ("--step-down-grace", "0.2", "--max-remaining", "1")
GATE = ("--health-period", "0.1", "--health-timeout", "30", "--health-failures", "2")


def _file(sidecar: Sidecar) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(sidecar.file.read_text())
    return found


def test_standby_takes_over_when_leader_is_killed(sidecars: Sidecars) -> None:
    first = sidecars.start("pod-a", "kill", *SHORT)
    term = first.until_leader()["term"]
    second = sidecars.start("pod-b", "kill")
    seen = until("the standby names the leader", lambda: (d := second.document())["leader"] == "pod-a" and d)
    assert (seen["is_leader"], seen["term"], seen["token"], seen["remaining_ms"]) == (False, term, None, 0)
    assert second.ask("GET", "/leader").status == 503
    first.kill()
    assert second.until_leader()["token"] == term + 1
    assert second.ask("GET", "/leader").status == 200


def test_restarted_sidecar_keeps_lease_and_term(sidecars: Sidecars) -> None:
    sidecar = sidecars.start("pod-a", "restart")
    term = sidecar.until_leader()["term"]
    nonce = sidecar.until_saved(term)["nonce"]
    sidecars.start("pod-b", "restart")
    sidecar.until_file(is_leader=True)
    sidecar.kill()
    assert _file(sidecar)["is_leader"]
    sidecar.start()
    assert sidecar.until_leader()["term"] == term
    assert sidecar.until_saved(term)["nonce"] == nonce


@pytest.mark.slow
def test_sidecar_restarted_after_lease_expiry_gets_new_term(sidecars: Sidecars) -> None:
    """An expired nonce is never reused, even if no other candidate took the lease (H18)."""
    sidecar = sidecars.start("pod-a", "late", *SHORT)
    term = sidecar.until_leader()["term"]
    nonce = sidecar.until_saved(term)["nonce"]
    sidecar.until_file(is_leader=True)
    sidecar.kill()
    until("what the file promised has passed", lambda: boot_ms() > _file(sidecar)["valid_until_boottime_ms"])
    sidecar.start()
    assert sidecar.until_leader()["term"] == term + 1
    assert sidecar.until_saved(term + 1)["nonce"] != nonce


def test_nonce_of_a_released_lease_is_not_reused(sidecars: Sidecars) -> None:
    """The lease is paused meanwhile, so that the first process cannot be elected again before it is killed."""

    def declare(mode: str) -> None:
        with blocking.connect(sidecars.endpoints, timeout=PATIENCE_S) as client:
            client.declare("test/released", duration=LONG_LEASE, mode=mode)

    sidecar = sidecars.start("pod-a", "released")
    term = sidecar.until_leader()["term"]
    sidecar.until_saved(term)
    declare("Paused")
    assert sidecar.release("released").json == {
        "lease": "test/released",
        "released": True,
        "term": term,
    }
    until("the nonce is erased", lambda: not list(sidecar.state.glob("*.nonce")))
    sidecar.kill()
    declare("Active")
    sidecar.start()
    assert sidecar.until_leader()["term"] == term + 1


def test_second_sidecar_with_same_state_directory_exits_with_error(sidecars: Sidecars) -> None:
    """Two sidecars with the same state directory would share a nonce (H19)."""
    sidecar = sidecars.start("pod-a", "shared")
    other = sidecars.make("pod-b", "shared", "--state-dir", str(sidecar.state))
    with pytest.raises(AssertionError, match=said.STATE_IN_USE):
        other.start()
    assert other.process is not None
    assert other.process.returncode == 2


def test_sidecar_releases_lease_removes_leader_file_and_exits_0_on_sigterm(sidecars: Sidecars) -> None:
    first = sidecars.start("pod-a", "term", "--duration", "10m", "--max-remaining", "1")
    term = first.until_leader()["term"]
    second = sidecars.start("pod-b", "term")
    second.until_state("waiting")
    assert first.stop() == 0
    assert not first.file.exists()
    assert second.until_leader()["term"] == term + 1


@pytest.fixture
def app() -> Iterator[socket.socket]:
    """A listening socket that stands in for a running application."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


def test_draining_sidecar_keeps_lease_until_application_port_closes(sidecars: Sidecars, app: socket.socket) -> None:
    first = sidecars.start("pod-a", "drain", "--drain", f"tcp://127.0.0.1:{app.getsockname()[1]}")
    first.until_leader()
    second = sidecars.start("pod-b", "drain")
    assert first.process is not None
    first.process.terminate()
    until("the signal has arrived", lambda: said.CAMPAIGNS_END in first.log.read_text())
    # The sidecar connects once at its start, and then ten times per second.
    app.settimeout(PATIENCE_S)
    for _ in range(2):
        app.accept()[0].close()
    assert first.is_leader()
    assert not second.is_leader()
    app.close()
    assert first.exit_code() == 0
    second.until_leader()


@pytest.mark.slow
def test_sidecar_exits_without_releasing_lease_when_drain_times_out(sidecars: Sidecars, app: socket.socket) -> None:
    """The application is still running, so the standby must wait until the lease expires."""
    options = (*SHORT, "--drain", f"tcp://127.0.0.1:{app.getsockname()[1]}", "--drain-timeout", "0.2")
    first = sidecars.start("pod-a", "stuck", *options)
    first.until_leader()
    second = sidecars.start("pod-b", "stuck")
    until("the standby knows who leads", lambda: second.document()["leader"] == "pod-a")
    promised_until_ms = first.until_file(is_leader=True)["valid_until_boottime_ms"]
    assert first.stop() == 0
    assert said.LEFT_TO_EXPIRE in first.log.read_text()
    second.until_leader()
    assert boot_ms() > promised_until_ms


def test_unhealthy_leader_steps_down_and_campaigns_only_after_recovery(sidecars: Sidecars, tmp_path: Path) -> None:
    healthy = tmp_path / "healthy"
    first = sidecars.start("pod-a", "gate", *QUICK_HANDOVER, "--health", f"exec:test -e {healthy}", *GATE)
    first.until_state("unhealthy")
    healthy.touch()
    term = first.until_leader()["term"]
    second = sidecars.start("pod-b", "gate", *QUICK_HANDOVER)
    second.until_state("waiting")
    healthy.unlink()
    assert second.until_leader()["term"] == term + 1
    reason = first.until_state("unhealthy")["reason"]
    assert reason == "test exited with 1"
    assert second.stop() == 0
    until("the lease is free, and the failing candidate does not take it", lambda: first.document()["leader"] == "")
    healthy.touch()
    assert first.until_leader()["term"] == term + 2


def test_successor_is_not_elected_until_the_application_releases_the_lease(sidecars: Sidecars) -> None:
    """When asked to step down, the sidecar stops leading at once but keeps the lease during the grace period (H23)."""
    first = sidecars.start("pod-a", "grace", "--step-down-grace", "60")
    term = first.until_leader()["term"]
    second = sidecars.start("pod-b", "grace")
    second.until_state("waiting")
    assert first.ask("POST", "/v1/leases/grace/step-down").status == 202
    after = first.document()
    assert (after["is_leader"], after["token"], after["state"]) == (False, None, "stepping_down")
    first.until_file(is_leader=False)
    assert second.ask("GET", f"/v1/leases/grace/verify?term={term}").status == 200
    assert not second.is_leader()
    assert first.release("grace").status == 200
    assert second.until_leader()["term"] == term + 1


def test_lease_can_be_transferred_to_a_named_successor_through_a_standby(sidecars: Sidecars) -> None:
    """The named successor wins even though another candidate has waited longer."""
    first = sidecars.start("pod-a", "transfer", *QUICK_HANDOVER)
    term = first.until_leader()["term"]
    sidecars.start("pod-b", "transfer", *QUICK_HANDOVER).until_state("waiting")
    third = sidecars.start("pod-c", "transfer", *QUICK_HANDOVER)
    until("the third one is connected", lambda: third.document()["leader"] == "pod-a")
    assert third.ask("POST", "/v1/leases/transfer/transfer", '{"successor": "pod-c"}').status == 202
    assert third.until_leader()["term"] == term + 1
    until("the log names the successor", lambda: "pod-c" in first.output)


@pytest.mark.slow
def test_pod_of_newest_replicaset_is_preferred_as_successor(sidecars: Sidecars) -> None:
    """A pod of the new ReplicaSet wins even though a pod of the old one has waited longer."""
    options = (*QUICK_HANDOVER, "--successor-preference", "newest-replicaset")
    first = sidecars.start("app-old11-aaaaa", "rollout", *options)
    first.until_leader()
    for pod in ("app-old11-bbbbb", "app-new22-ccccc"):
        latest = sidecars.start(pod, "rollout", *options)
        until("it is connected", lambda: latest.document()["leader"] == "app-old11-aaaaa")  # noqa: B023
    first.stop()
    latest.until_leader()


def test_sidecar_holds_and_reports_multiple_leases(sidecars: Sidecars) -> None:
    sidecar = sidecars.start("pod-a", "one", "--lease", "two")
    for lease in ("one", "two"):
        until(lease, lambda: sidecar.document(lease)["is_leader"])  # noqa: B023
    listed = sidecar.ask("GET", "/v1/leases").json["leases"]
    assert [(one["lease"], one["is_leader"]) for one in listed] == [("test/one", True), ("test/two", True)]
    sidecar.until_file(is_leader=True)
    until("the file says so too", lambda: all(one["is_leader"] for one in _file(sidecar)["leases"].values()))
    assert _file(sidecar)["lease"] == "test/one"


@pytest.mark.slow
def test_sidecars_report_no_leader_until_quorum_recovers(tmp_path: Path) -> None:
    with (
        Quorum(tmp_path / "quorum", 3) as quorum,
        contextlib.closing(Sidecars(tmp_path, quorum.endpoints)) as sidecars,
    ):
        leader = sidecars.start("pod-a", "lonely", *SHORT, "--stale-after", "2")
        term = leader.until_leader()["term"]
        standby = sidecars.start("pod-b", "lonely", *SHORT, "--stale-after", "2")
        until("the standby knows who leads", lambda: standby.document()["leader"] == "pod-a")
        for node in quorum.nodes:
            node.kill()
        stopped_ms = boot_ms()
        asked_ms = stopped_ms
        while leader.ask("GET", "/leader").status == 200:
            assert asked_ms < stopped_ms + SHORT_LEASE_S * 1_000, "leadership was reported beyond the lease duration"
            asked_ms = boot_ms()
        for sidecar in (leader, standby):
            stale = until("stale", lambda: (r := sidecar.ask("GET", "/")).status == 503 and r.json)  # noqa: B023
            assert (stale["is_stale"], stale["name"], stale["leader"]) == (True, "", "")
            assert sidecar.ask("GET", "/readyz").status == 200
        leader.until_file(is_leader=False)
        quorum.launch_all()
        quorum.wait_ready()
        until("somebody leads again", lambda: leader.is_leader() or standby.is_leader())
        assert max(leader.document()["term"], standby.document()["term"]) > term


@pytest.mark.slow
def test_sidecar_without_reachable_nodes_serves_api_and_exits_cleanly(sidecars: Sidecars) -> None:
    sidecar = sidecars.start("pod-a", "early", "--endpoints", "127.0.0.1:1", "--stale-after", "1")
    assert sidecar.ask("GET", "/readyz").status == 200
    assert sidecar.ask("GET", "/").status == 503
    assert sidecar.ask("GET", "/leader").status == 503
    until("it says what it cannot reach", lambda: "127.0.0.1:1" in sidecar.document()["reason"])
    assert sidecar.stop() == 0


@pytest.mark.parametrize(
    ("options", "what"),
    [
        ((), "--lease"),
        (("--lease", "Upper"), "'default/Upper'"),
        (("--lease", "a", "--lease", "a"), "--lease"),
        (("--lease", "x/a", "--lease", "y/a"), "--lease"),
        (("--lease", "a", "--endpoints", "h:p"), "'h:p'"),
        (("--lease", "a", "--listen", "nowhere"), ("--listen", "'nowhere'")),
        (("--lease", "a", "--listen-pod", ":70000"), ("--listen-pod", "':70000'")),
        (("--lease", "a", "--listen", "203.0.113.1:4040"), ("--listen", "203.0.113.1:4040")),
        (("--lease", "a", "--duration", "5 parsecs"), ("--duration", "'5 parsecs'")),
        (("--lease", "a", "--health", "ftp://h/"), ("--health", "'ftp://h/'")),
        (("--lease", "a", "--health", "tcp://h"), ("--health", "'h'")),
        (("--lease", "a", "--health", "exec:"), ("--health", "'exec:'")),
        (("--lease", "a", "--health", "tcp://h:1", "--health-failures", "0"), ("--health-failures", "0")),
        (("--lease", "a", "--health", "tcp://h:1", "--health-period", "0"), ("--health-period", "0")),
        (("--lease", "a", "--drain", "health"), ("--drain", "'health'")),
        (("--lease", "a", "--drain", "soon"), ("--drain", "'soon'", "health")),
        (("--lease", "a", "--stale-after", "0"), ("--stale-after", "0")),
        (("--lease", "a", "--tls-cert", "x.pem"), "--tls-ca"),
        (("--lease", "a", "--tls-ca", "/nonexistent.pem"), ("--tls-ca", "/nonexistent.pem")),
        (("--lease", "a", "--state-dir", "/proc/none"), ("--state-dir", "/proc/none")),
    ],
    ids=lambda value: " ".join(value),
)
def test_invalid_option_exits_2_with_one_line_error(
    options: tuple[str, ...],
    what: str | tuple[str, ...],
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from leaderlease.cli import main

    for variable in ("POD_NAME", "POD_NAMESPACE", "POD_UID", "KUBERNETES_SERVICE_HOST", "LEADERLEASE_ENDPOINTS"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr("leaderlease.cli.sidecar.log_to_stderr", lambda level: None)
    code = main(["sidecar", *options])
    refused(Ran(code, *capsys.readouterr()), 2, what)


def test_identity_and_namespace_default_to_downward_api_variables(sidecars: Sidecars, tmp_path: Path) -> None:
    environment = {**os.environ, "POD_NAME": "pod-x", "POD_NAMESPACE": "shop", "POD_UID": "uid-1"}
    environment |= {"LEADERLEASE_LEASE": "downward", "LEADERLEASE_ENDPOINTS": sidecars.endpoints}
    path = tmp_path / "leader.json"
    command = [sys.executable, "-m", "leaderlease", "sidecar", "--listen", "127.0.0.1:0", "--file", str(path)]
    with subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL) as process:
        try:
            found = until("it leads", lambda: path.exists() and (d := json.loads(path.read_text()))["is_leader"] and d)
        finally:
            process.kill()
    assert (found["lease"], found["identity"], found["leader"]) == ("shop/downward", "pod-x", "pod-x")
    assert found["valid_until_boottime_ms"] < boot_ms() + 3_000, "the default duration is 3 s"


def test_holder_refuses_to_step_down_from_a_paused_lease_but_releases_it(sidecars: Sidecars, nodes: Quorum) -> None:
    with blocking.connect(nodes.endpoints) as client:
        client.declare("test/paused", duration=LONG_LEASE)
        holder = sidecars.start("pod-a", "paused", "--duration", "7s")
        holder.until_leader()
        until("it warns about the flag", lambda: "--duration 7s" in holder.output)
        for mode in ("Paused", "ObserveOnly"):
            client.declare("test/paused", duration=LONG_LEASE, mode=mode)
            refused(holder.ask("POST", "/v1/leases/paused/step-down"), 503, mode)
            refused(holder.ask("POST", "/v1/leases/paused/transfer", '{"successor": "pod-b"}'), 503, mode)
    assert holder.is_leader()
    assert holder.release("paused").status == 200
