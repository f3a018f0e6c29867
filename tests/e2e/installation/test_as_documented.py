"""Runs the manual's commands verbatim: installation, first steps, drill, runbooks, upgrade and uninstallation."""

import base64
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube, monitors
from release.locks import locked
from support.documented import commands, kubernetes_command, printed, shown, type_in
from support.make import make
from support.manual import DOCS

pytestmark = [pytest.mark.alone, pytest.mark.xdist_group("as_documented")]

SPACE = "shop"
"""The namespace used in the manual."""
REGISTRY = "registry.example.com/team"
ROLE = "leaderlease.dev/role"
KEPT = {
    "CustomResourceDefinition": "with all LeaderLeases",
    "PersistentVolumeClaim": "with the promises of the nodes",
    "Secret": "the authority that running sidecars trust",
    "ValidatingAdmissionPolicy": "so that a sealed Lease stays sealed",
    "ValidatingAdmissionPolicyBinding": "with its policy",
}
"""What an uninstallation keeps, and why."""
ELSEWHERE = re.compile(r"^kubectl top |podmonitor")
"""This cluster has neither a metrics server nor the Prometheus operator."""
OTHER_CODES = {"grep -i certificate": 1, "verify": 76, "why queues": 77}
"""Commands with a nonzero exit code here: no certificate was rejected, the term is not current, and no set exists."""
MAY_FIND_NOTHING = ('grep " [WE] "', "grep -i refuse")
OR_NO_MATCH = ' || [ "${PIPESTATUS[*]}" = "0 1" ]'
"""Whether a warning or a refused connection was logged depends on how quickly the nodes started."""


@pytest.fixture(scope="module")
def blank(installed: None) -> Iterator[None]:
    """Remove the shared installation, and restore it at teardown."""
    type_in(shown("install.md", "helm uninstall"))
    assert kube.all_objects(kube.MINE) == set()
    yield
    kube.install()
    kube.settle()


@pytest.fixture(scope="module")
def first_steps(blank: None, spaces: list[str]) -> Iterator[int]:
    """Run the manual's steps from `helm install` to deleting the leader pod, and yield the deleted leader's term."""
    spaces.append(SPACE)
    type_in(shown("install.md", "helm install"))
    killed = kube.until("a ready pod leads", settled)
    type_in(kubernetes_command("production.md", "role=leader"))
    yield killed["term"]
    kube.dismiss(SPACE)


@pytest.fixture(scope="module")
def download(cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the files of a release. The cluster gets images that were built from its sdist."""
    folder, source = tmp_path_factory.mktemp("download"), tmp_path_factory.mktemp("sdist")
    make("dist", f"REGISTRY={REGISTRY}", f"DIST={folder}")
    type_in(f"tar xf leaderlease-*.tar.gz --strip-components=1 -C {source}", folder)
    for target in kube.IMAGES:
        kube.fault("build", str(source), f"{REGISTRY}/leaderlease-{target}:{kube.TAG}", "--target", target)
    return folder


def apply_manifests(command: str, folder: Path = kube.ROOT) -> None:
    """Install without Helm, as the manual says for this version of Kubernetes."""
    page = (DOCS / "install-options.md").read_text()
    assert command in page
    assert "`--validate=warn`" in page
    is_oldest = json.loads(kube.kubectl("get", "--raw", "/version"))["minor"] == "29"
    type_in(f"{command} --validate=warn" if is_oldest else command, folder)
    kube.settle()


def elect_with_release(folder: Path) -> None:
    """Run the README's steps after the installation, and check that every container has an image of the release."""
    type_in(shown("../README.md", "helm install").partition(" --wait\n")[2], folder)
    kube.until("a ready pod leads", settled)
    pods = [pod["spec"] for space in (SPACE, kube.NAMESPACE) for pod in kube.get("pods", "-n", space)]
    used = {one["image"] for pod in pods for one in (*pod["containers"], *pod.get("initContainers", ()))}
    assert used == {f"{REGISTRY}/leaderlease-{target}:{kube.TAG}" for target in kube.IMAGES}
    kube.dismiss(SPACE)


@pytest.mark.slow
def test_manifests_install_and_uninstall_cleanly_without_helm(blank: None) -> None:
    apply_manifests("kubectl apply -k manifests/")
    delete = "kubectl delete -k manifests/"
    assert delete in (DOCS / "install-options.md").read_text()
    type_in(delete)
    assert kube.all_objects(kube.MINE) == set()


@pytest.mark.slow
def test_the_manifest_of_a_release_installs_elects_and_uninstalls(blank: None, download: Path) -> None:
    apply_manifests("kubectl apply -f install.yaml", download)
    elect_with_release(download)
    type_in("kubectl delete -f install.yaml", download)
    kube.forget([SPACE])
    assert kube.all_objects(kube.MINE) == set()


@pytest.mark.slow
def test_the_chart_of_a_release_elects_with_exactly_the_locked_packages(blank: None, download: Path) -> None:
    type_in(shown("install-options.md", "SHA256SUMS"), download)
    elect_with_release(download)
    program = (kube.PROGRAMS / "installed.py").read_text()
    for target, workload in (("agent", kube.QUORUM), ("operator", kube.OPERATOR)):
        found = json.loads(kube.kubectl("exec", "-n", kube.NAMESPACE, workload, "--", "python3", "-c", program))
        wanted = locked(kube.ROOT / "requirements" / f"{target}.txt", found["python"])
        assert found["packages"] == {**wanted, "leaderlease": kube.TAG}
    type_in(shown("install.md", "helm uninstall"))
    kube.forget([SPACE])


def test_new_leader_is_elected_after_leader_pod_is_deleted(first_steps: int) -> None:
    """The status, `kubectl get` and the sidecar all report the same leader and term."""
    kube.until("the next pod leads", lambda: lease()["term"] > first_steps)
    after = kube.until("a ready pod leads", settled)
    table = kube.kubectl("get", "ll", "-A")
    print(table)
    heading, row = table.splitlines()[0], next(row for row in table.splitlines() if row.startswith(SPACE))
    assert heading.split() == ["NAMESPACE", "NAME", "HOLDER", "TERM", "READY", "SINCE", "AGE", "CAUSE", "SHARDS"]
    assert row.split()[:5] == [SPACE, "billing", after["holder"]["podName"], str(after["term"]), "True"]
    answer = ask_sidecar()
    assert (answer["leader"], answer["term"]) == (after["holder"]["podName"], after["term"])


@pytest.mark.slow
def test_runbook_commands_exit_with_expected_codes(first_steps: int) -> None:
    kube.kill_processes(kube.get("pod", "leaderlease-node-2", "-n", kube.NAMESPACE)["metadata"]["uid"])
    kube.until("it was started again, so it has a log of before", lambda: restarts("leaderlease-node-2") > 0)
    kube.settle()
    failed = []
    for command in commands(sorted((DOCS / "runbooks").glob("*.md"))):
        code = next((code for words, code in OTHER_CODES.items() if words in command), 0)
        if not ELSEWHERE.search(command):
            try:
                type_in(command + (OR_NO_MATCH if command.endswith(MAY_FIND_NOTHING) else ""), code=code)
            except AssertionError as error:
                failed.append(str(error))
    assert not failed, "\n\n".join(failed)


@pytest.mark.slow
def test_drill_raises_the_alert_and_keeps_the_leader(first_steps: int, tmp_path: Path) -> None:
    """The fixture has killed the leader, as in step 2. Alerts fire after 10 s instead of minutes."""

    def wait_for_row(*cells: str) -> None:
        command = kubernetes_command("production.md", "get leaderquorum")
        kube.until(f"the quorum has {cells}", lambda: " ".join(cells) in " ".join(type_in(command).split()), poll_s=1)

    def leader() -> list[str]:
        rows = type_in(kubernetes_command("production.md", "get leaderlease")).splitlines()
        return next(row for row in rows if row.startswith("billing")).split()[1:3]

    alerts = 'ALERTS{alertstate="firing", alertname=~"LeaderLease(MemberDown|QuorumDegraded)"}'
    kube.until("the next pod leads", lambda: lease()["term"] > first_steps)
    status = kube.until("a ready pod leads", settled)
    before = [status["holder"]["podName"], str(status["term"])]
    wait_for_row("3/3", "1", "True")
    with monitors.prometheus(tmp_path, alert_after="10s") as prometheus:
        type_in(kubernetes_command("production.md", "set image"))
        try:
            wait_for_row("2/3", "0", "True")
            prometheus.until("both alerts fire", lambda: len(prometheus.query(alerts)) == 2, kube.READY_TIMEOUT_S)
            assert prometheus.query('ALERTS{alertname="LeaderLeaseMemberDown", peer="leaderlease-node-2"}')
            assert "## Mitigation" in type_in(printed("production.md", "leaderlease help"))
            assert leader() == before
        finally:
            type_in(kubernetes_command("production.md", "delete pod leaderlease-node"))
        wait_for_row("3/3", "1", "True")
        prometheus.until("the alerts have ended", lambda: not prometheus.query(alerts), kube.READY_TIMEOUT_S)
    assert leader() == before
    kube.settle()


@pytest.mark.slow
def test_files_for_a_bug_report_are_written_and_have_no_private_key(first_steps: int, tmp_path: Path) -> None:
    kube.until("the next pod leads", lambda: lease()["term"] > first_steps)
    kube.until("a ready pod leads", settled)
    type_in(shown("troubleshooting.md", "kubectl version"), tmp_path)
    for file in tmp_path.iterdir():
        assert file.read_text(), file
        assert "PRIVATE KEY" not in file.read_text(), file


@pytest.mark.slow
def test_documented_commands_for_upgrading_and_reading_the_cluster_uid_succeed(first_steps: int) -> None:
    """Tools that render the chart themselves need the cluster UID."""
    assert kube.get("leaderquorum", "default")["spec"]["clusterUID"] in type_in(
        shown("install-options.md", "{.spec.clusterUID}")
    )
    type_in(shown("upgrade.md", "helm upgrade"))


@pytest.mark.slow
def test_documented_command_for_raising_terms_works_through_the_plugin(first_steps: int) -> None:
    # A real compaction would change the terms of the scenarios that run beside this one.
    assert "a compaction is possible" in type_in(kubernetes_command("fencing.md", "--above").strip() + " --dry-run")


@pytest.mark.slow
def test_ca_added_by_rotation_stays_trusted_after_helm_rollback(first_steps: int) -> None:
    """The first step of a CA rotation adds a second trusted CA. The leader keeps its lease throughout."""

    def trusted() -> int:
        secret = kube.get("secret", "leaderlease-node-tls", "-n", kube.NAMESPACE)
        return base64.b64decode(secret["data"]["ca.crt"]).count(b"BEGIN CERTIFICATE")

    kube.until("the next pod leads", lambda: lease()["term"] > first_steps)
    before = kube.until("a ready pod leads", settled)
    type_in(kubernetes_command("certificates.md", "annotate secret"))
    type_in(kubernetes_command("upgrade.md", "leaderlease-system --wait --timeout"))
    assert trusted() == 2
    kube.kubectl("annotate", "secret", "leaderlease-node-ca", "-n", kube.NAMESPACE, "leaderlease.dev/rotate-")
    type_in(kubernetes_command("upgrade.md", "helm rollback"))
    kube.settle()
    assert (trusted(), lease()["term"]) == (2, before["term"])


def test_terms_keep_increasing_after_uninstall_and_reinstall(first_steps: int) -> None:
    """Uninstalling leaves only CRDs, PersistentVolumeClaims and Secrets, so the nodes restart on the same disks."""
    before = lease()["term"]
    kube.uninstall()
    left = kube.all_objects(kube.MINE)
    print("left over:", sorted(left))
    assert {kind for kind, _ in left} <= KEPT.keys()

    kube.install()
    kube.settle()
    kube.until("the example goes on", lambda: lease()["term"] > before, 60)
    kube.kubectl("wait", "ll/billing", "-n", SPACE, "--for=condition=Ready", "--timeout=60s")


def lease() -> dict[str, Any]:
    """Return the status of the example's lease."""
    return dict(kube.get("ll", "billing", "-n", SPACE)["status"])


def settled() -> dict[str, Any] | None:
    """Return the lease status once the example is stable, or None until then.

    Stable means that all three pods are ready, and that the holder has the leader label and reports itself as leader.
    """
    pods = kube.get("pods", "-n", SPACE)
    status = kube.get("ll", "billing", "-n", SPACE).get("status") or {}
    if len(pods) != 3 or not all(map(kube.says_ready, [status, *(pod["status"] for pod in pods)])):
        return None
    holder = status["holder"]["podName"]
    labelled = [pod["metadata"]["name"] for pod in pods if pod["metadata"]["labels"].get(ROLE) == "leader"]
    if labelled != [holder]:
        return None
    answer = ask_sidecar(f"pod/{holder}")
    return status if answer["is_leader"] and answer["term"] == status["term"] else None


def ask_sidecar(target: str = "deploy/billing") -> dict[str, Any]:
    """Query a sidecar with the documented command, and return its response."""
    ask = next(line for line in shown("install.md", "helm install").splitlines() if "4040" in line)
    output = type_in(ask.replace("deploy/billing", target))
    return dict(json.loads(next(line for line in output.splitlines() if line.startswith("{"))))


def restarts(pod: str) -> int:
    """Return the restart count of a node's container."""
    (status,) = kube.get("pod", pod, "-n", kube.NAMESPACE)["status"]["containerStatuses"]
    return int(status["restartCount"])
