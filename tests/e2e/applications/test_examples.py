"""The shipped examples, applied as a new user would apply them."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import Caller, example

pytestmark = pytest.mark.slow

QUIET_MS = 3_000
"""Long enough for a pending step-down request to appear in the log."""
TRIALS = 5


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({}, id="shipped"),
        pytest.param({"readinessProbe": None}, id="no-probe"),
        pytest.param({"readinessProbe": {"tcpSocket": {"port": 8080}}}, id="default-period"),
    ],
)
def test_first_leader_of_new_deployment_keeps_lease(space: str, changes: dict[str, Any]) -> None:
    """The first leader keeps the lease even if its pod becomes ready later than the others."""
    bodies = example("billing.yaml", space)
    bodies[-1]["spec"]["template"]["spec"]["containers"][0] |= changes
    kube.apply(*bodies)
    kube.kubectl("rollout", "status", "deployment/billing", "-n", space, "--timeout=120s")
    kube.sleep_until(boottime_ms() + QUIET_MS)
    logs = [kube.kubectl("logs", pod["metadata"]["name"], "-c", "app", "-n", space) for pod in pods(space, "billing")]
    assert re.findall(r"I lead, under term (\d+)", "".join(logs)) == ["1"], logs
    assert any(log.endswith("I lead, under term 1\n") for log in logs), logs


def pods(space: str, app: str = "web") -> list[Any]:
    """Return the pods of an example, including terminating ones."""
    return list(kube.get("pods", "-n", space, "-l", f"app={app}"))


def holder(space: str) -> dict[str, str]:
    """Return ``status.holder``, or an empty dict if there is no leader."""
    return dict(kube.get("ll", "web", "-n", space)["status"].get("holder") or {})


def wait_rolled_out(space: str) -> None:
    """Wait until three pods are ready and all old pods are gone."""
    kube.kubectl("rollout", "status", "deployment/web", "-n", space, "--timeout=120s")
    kube.until("the old pods are gone", lambda: len(pods(space)) == 3, poll_s=0.5)


def rollout(space: str) -> None:
    """Replace all pods."""
    kube.kubectl("rollout", "restart", "deployment/web", "-n", space)
    wait_rolled_out(space)


def transfer(space: str) -> None:
    """Transfer the lease using the CLI."""
    successor = min({pod["metadata"]["name"] for pod in pods(space)} - {holder(space)["podName"]})
    command = ("leaderlease", "transfer", f"{space}/web", "--to", successor)
    kube.kubectl("exec", kube.QUORUM, "-n", kube.NAMESPACE, "-c", "node", "--", *command)


def drain(space: str) -> None:
    """Drain the leader's host, including its quorum member and any operator, but not the pod that sends requests."""
    kube.drain(holder(space)["nodeName"], "--pod-selector=app!=caller")
    wait_rolled_out(space)
    kube.settle()


@pytest.mark.parametrize("event", [rollout, transfer, pytest.param(drain, marks=pytest.mark.alone)])
def test_service_recovers_after_a_rollout_a_lease_transfer_or_a_node_drain(
    space: str, tmp_path: Path, event: Callable[[str], None]
) -> None:
    """The number of failed requests depends on the machine, so it is only printed."""
    server = kube.ROOT / "examples" / "python" / "leader_only_server.py"
    kube.kubectl("create", "configmap", "web", f"--from-file={server}", "-n", space)
    kube.apply(*example("web.yaml", space))
    wait_rolled_out(space)
    caller = Caller(space, tmp_path / "requests", "web-leader:80")
    failed = []
    for trial in range(TRIALS):
        if event is drain and trial:
            rollout(space)  # spreads the pods again
            caller.wait_steady()
        before, began_ms = holder(space), boottime_ms()
        event(space)
        failed.append(caller.failed(began_ms))
        assert holder(space)["podUID"] != before["podUID"]
    print(f"failed requests in each {event.__name__}: {sorted(failed)}")
