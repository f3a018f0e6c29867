"""A stock controller with the Lease endpoint: lost leaders, a stopped API server, and its other requests."""

import base64
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from typing import Any

import pytest

from e2e.harness import audit, kube, stock
from e2e.harness.pod_logs import process_in
from e2e.harness.reigns import Reign, boottime_ms
from e2e.harness.stock import Controller, Start, inside, tools

pytestmark = pytest.mark.slow

AWAY_S = 60.0
STEADY_S = 60.0
TOKEN_S = 600
"""The shortest life that Kubernetes gives a token. The kubelet replaces it after four fifths."""
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
POLL_MAX_S = 4.5
"""A client-go standby reads the Lease every 2 to 4.4 s."""


def restarts(controller: Controller, pod: str) -> dict[str, int]:
    status = kube.get("pod", pod, "-n", controller.namespace)["status"]
    return {one["name"]: one["restartCount"] for one in status["initContainerStatuses"] + status["containerStatuses"]}


def wait_campaigning(controller: Controller) -> None:
    """Wait until the program of every pod takes part in the election."""
    controller.wait_rolled_out()

    def do_all() -> bool:
        pods = controller.pods()
        return all("to acquire leader lease" in controller.reigns.log(pod["metadata"]["name"]) for pod in pods)

    kube.until("all pods campaign", do_all)


@pytest.mark.timeout(2 * TOKEN_S)
def test_rotated_tokens(manager: Start) -> None:
    """Both tokens of the pod expire: that for the API server, and that for the quorum."""
    sources = [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_S}},
        {"configMap": {"name": "kube-root-ca.crt"}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
    ]
    controller = manager(
        has_endpoint=True,
        replicas=1,
        annotations={"leaderlease.dev/token-seconds": str(TOKEN_S)},
        pod={"volumes": [{"name": "account", "projected": {"sources": sources}}]},
        mounts=[{"name": "account", "mountPath": ACCOUNT, "readOnly": True}],
        beside=[tools()],
    )
    leader = controller.leader(has_endpoint=True)

    def claims() -> Any:
        return json.loads(
            base64.urlsafe_b64decode(
                kube.run(*inside(controller, leader.pod, "cat", f"{ACCOUNT}/token")).split(".")[1] + "=="
            )
        )

    first = claims()
    assert first["exp"] - first["iat"] == TOKEN_S
    time.sleep(first["exp"] - time.time())
    second = claims()
    assert second["jti"] != first["jti"]
    assert second["jti"] in kube.run(*inside(controller, leader.pod, "kubectl", "auth", "whoami"))
    assert controller.reigns.current() is leader
    assert not any(restarts(controller, leader.pod).values())

    # The new process opens new connections to the quorum, and the program opens its watch again.
    began = audit.now()
    os.kill(stock.endpoint_of(leader), signal.SIGKILL)
    account = f"{controller.namespace}:{controller.name}"
    kube.until("the endpoint runs again", lambda: restarts(controller, leader.pod)["leaderlease"])
    kube.until(
        "the program watches with its new token",
        lambda: [
            call for call in audit.calls(began) if (call.account, call.verb, call.code) == (account, "watch", 200)
        ],
    )
    controller.leader(has_endpoint=True)


def test_exec_and_websocket_watch(manager: Start) -> None:
    controller = manager(has_endpoint=True, replicas=1, beside=[tools()])
    leader = controller.leader(has_endpoint=True)
    text = "".join(f"line {number}\n" for number in range(100_000))
    for uses_websocket in ("true", "false"):  # otherwise SPDY
        variable = f"KUBECTL_REMOTE_COMMAND_WEBSOCKETS={uses_websocket}"
        nested = inside(controller, leader.pod, "env", variable, *inside(controller, leader.pod, "cat"))
        assert kube.run(*nested, stdin=text) == text

    script = (kube.PROGRAMS / "websocket_watch.py").read_text()
    command = inside(controller, leader.pod, "python3", "-c", script, "later")
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as watch:
        assert watch.stdout is not None
        assert watch.stdout.readline() == "127.0.0.1 HTTP/1.1 101 Switching Protocols\n"
        controller.kubectl("create", "configmap", "later")
        assert watch.stdout.readlines()[-1] == "ADDED later\n"
    assert controller.reigns.current() is leader


@pytest.mark.alone
def test_steady_state_and_restart_of_the_endpoint(manager: Start) -> None:
    controller = manager(has_endpoint=True)
    leader = controller.leader(has_endpoint=True)
    controller.wait_reason("QuorumElects")
    assert controller.writes(STEADY_S) == []

    os.kill(stock.endpoint_of(leader), signal.SIGKILL)
    kube.until("it listens again", lambda: controller.reigns.log(leader.pod, "leaderlease").count("(--listen)") == 2)
    time.sleep(stock.DURATION_S + POLL_MAX_S)
    assert restarts(controller, leader.pod) == {"leaderlease": 1, "manager": 0}
    assert controller.reigns.all == [leader] == [controller.reigns.current()]


def delete_pod(controller: Controller, leader: Reign) -> None:
    controller.kubectl("delete", "pod", leader.pod, "--wait=false")


def kill_program(_: Controller, leader: Reign) -> None:
    pid = process_in(leader.uid, stock.ELECTS)
    assert pid is not None
    os.kill(pid, signal.SIGKILL)


@pytest.mark.alone
@pytest.mark.parametrize(
    ("end", "trials"),
    [
        pytest.param(delete_pod, 6, id="pod deleted"),
        pytest.param(kill_program, 3, id="program killed"),
        pytest.param(stock.lose_pod, 3, id="pod lost"),
    ],
)
def test_successor(manager: Start, end: Callable[[Controller, Reign], None], trials: int) -> None:
    controller = manager(has_endpoint=True)
    leader, gaps = controller.leader(has_endpoint=True), []
    for _ in range(trials):
        wait_campaigning(controller)
        end(controller, leader)
        leader = controller.leader(has_endpoint=True, after=leader)
        gaps.append(controller.gap_before(leader))
    print(f"seconds without a leader: {sorted(gaps)}")


@pytest.mark.alone
@pytest.mark.usefixtures("stops_api_server")
def test_api_server_stopped(manager: Start) -> None:
    """The same program runs three times: at the API server, at the quorum, and at the quorum with a killed leader."""
    direct, kept, killed = controllers = [
        manager(name, has_endpoint=name != "direct") for name in ("direct", "kept", "killed")
    ]
    leaders = {one.name: one.leader() for one in controllers}
    for one in controllers:
        wait_campaigning(one)
        # The program exits if it cannot start its controllers.
        kube.until("its controllers run", lambda one=one: "Caches are synced" in one.reigns.log())
    with kube.broken(("api", "stop"), ("api", "start")):
        stopped = boottime_ms()
        time.sleep(AWAY_S / 4)
        kube.kill_processes(leaders["killed"].uid)
        kube.sleep_until(stopped + AWAY_S * 1000)
        ended = boottime_ms()
    _, successor, *_ = killed.reigns.all
    print(f"seconds until the leader at the API server exits: {(leaders['direct'].until_ms - stopped) / 1000:.1f}")
    print(f"seconds until the killed leader is replaced: {killed.gap_before(successor)}")
    assert leaders["direct"].until_ms < ended
    assert [one for one in direct.reigns.all if stopped < one.since_ms < ended] == []
    assert successor.since_ms < ended
    for one in controllers:
        one.leader()
    assert kept.reigns.all == [leaders["kept"]] == [kept.reigns.current()]
