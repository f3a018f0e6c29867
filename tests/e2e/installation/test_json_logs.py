"""With ``logFormat=json``, every container logs only JSON, during elections and crashes.

The scenario installs its own release. That is faster than restarting the shared nodes twice, and covers a first start.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from e2e.harness import kube
from leaderlease.controller.quorums.record_object import LABEL_RECORD_OF
from support.json_logs import Record, having, records

pytestmark = [pytest.mark.slow, pytest.mark.alone]

RELEASE = "logged"
SURVIVOR, KILLED = f"{RELEASE}-node-0", f"{RELEASE}-node-2"


def logs(namespace: str, *selection: str) -> list[Record]:
    """Return the records of the selected pods' current and previous containers, except those of the application."""
    found = []
    for pod in kube.get("pods", "-n", namespace, "--field-selector=status.phase!=Pending", *selection):
        for one in (*pod["status"].get("initContainerStatuses", ()), *pod["status"]["containerStatuses"]):
            if one["name"] != "app":
                command = ("logs", pod["metadata"]["name"], "-n", namespace, "-c", one["name"])
                if one["lastState"].get("terminated", {}).get("containerID"):
                    found += records(kube.kubectl(*command, "--previous"))
                found += records(kube.kubectl(*command))
    return found


def active_operator(system: str) -> Record:
    """Return the fields of the latest term of the operator's own lease, as its holder has logged them."""
    found = having(logs(system, "-l", kube.OPERATOR_LABELS), lease=f"{system}/operator")
    latest = max(found, key=lambda one: one.get("term", 0))
    return {key: latest[key] for key in ("lease", "term", "holder")}


def crash(system: str, *names: str) -> None:
    """Kill the processes of some pods, and wait until all their containers are ready again."""
    for name in names:
        assert kube.kill_processes(kube.get("pod", name, "-n", system)["metadata"]["uid"])

    def is_back(name: str) -> bool:
        containers = kube.get("pod", name, "-n", system)["status"]["containerStatuses"]
        return all(one["restartCount"] and one["ready"] for one in containers)

    kube.until("the killed pods are back", lambda: all(map(is_back, names)))


@pytest.fixture
def system(space: str, spaces: list[str], tmp_path: Path) -> Iterator[str]:
    """Install a release with JSON logs that serves ``space``, and yield the release's namespace."""
    chart = shutil.copytree(kube.CHART, tmp_path / "chart")
    # Otherwise Helm deletes the test's pod, and its log with it.
    hooks = chart / "templates" / "tests" / "election.yaml"
    hooks.write_text(hooks.read_text().replace(",hook-succeeded", ""))
    spaces.append(name := f"{space}-system")
    values = {
        "logFormat": "json",
        "fullnameOverride": RELEASE,
        "images": kube.values()["images"],
        "crds": {"enabled": False},
        "quorum": {"name": RELEASE},
        "node": {"logLevel": "debug", "persistence": {"fixOwner": True}},  # its init container logs, too
        "operator": {"logLevel": "debug", "watchNamespaces": [space, name]},
        "webhook": {
            "defaults": {"log-level": "debug"},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": space}},
        },
    }
    with kube.namespace(name):
        try:
            kube.run(
                "helm", "install", RELEASE, str(chart), "-n", name, "--wait", "-f", "-", stdin=yaml.safe_dump(values)
            )
            yield name
        finally:
            kube.run("helm", "uninstall", RELEASE, "-n", name, "--ignore-not-found", "--wait")
            kube.kubectl("delete", "leaderquorums", "-l", f"{LABEL_RECORD_OF}={RELEASE}")


def test_every_log_line_is_json(system: str, space: str, tmp_path: Path) -> None:
    kube.kubectl("create", "job", "renewal", "-n", system, "--from", f"cronjob/{RELEASE}-certificates")
    kube.run("helm", "test", RELEASE, "-n", system)
    app = kube.deploy(
        space, tmp_path / "app", replicas=2, spec={"quorum": RELEASE}, annotations={"leaderlease.dev/quorum": RELEASE}
    )
    kube.kubectl("wait", "job/renewal", "-n", system, "--for=condition=Complete", "--timeout=120s")
    first, active = app.leader(), active_operator(system)
    # Kubernetes does not promise to keep the log of a killed container.
    sidecars, chart = logs(space), logs(system)
    second = app.crash(first)
    crash(system, KILLED, active["holder"])
    successor = kube.until("the failover", lambda: (one := active_operator(system))["term"] > active["term"] and one)
    app.wait_ready(2)
    app.check()

    sidecars += logs(space)
    chart += logs(system)
    for leader in (first, second):
        term = {"lease": app.lease, "term": leader.term, "holder": leader.pod}
        assert having(sidecars, level="info", **term)
        assert having(chart, node=SURVIVOR, **term)[0]["ballot"]
    assert having(chart, node=SURVIVOR, **successor)
    assert having(chart, node=SURVIVOR, level="warning", peer=KILLED)
    assert having(chart, logger="leaderlease.operator.leadership", **active)
    assert having(chart, logger="leaderlease.operator.webhook", lease=app.lease)
    assert having(chart, logger="leaderlease.certificates")
    tested = records(kube.kubectl("logs", f"{RELEASE}-test", "-n", system))
    assert having(tested, lease=f"{system}/{RELEASE}-test", holder="helm-test")[0]["term"] >= 1
