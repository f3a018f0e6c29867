"""Reinstalling the chart and recovering from lost disks while application pods keep running.

The ``deploy`` fixture checks in the pods' journals that leaders never overlap and that terms never decrease.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from e2e.harness import kube
from e2e.harness.kube import App, Deploy
from e2e.harness.members import events, lose_disks, pod_uids, quorum, until_members
from e2e.harness.reigns import boottime_ms
from support.documented import type_in

pytestmark = [pytest.mark.slow, pytest.mark.alone]

ERA_BITS = 40
WHERE = ("-n", kube.NAMESPACE)
FALSE_REPORTS = ("MemberLost", "MemberReplaced", "QuorumResized")


def delete_claims() -> None:
    """Uninstall the Helm release and delete the nodes' PVCs."""
    kube.uninstall()
    kube.kubectl("delete", "pvc", "--all", *WHERE)


def delete_namespace() -> None:
    """Delete the namespace without uninstalling, which removes the CA but keeps the LeaderQuorum."""
    kube.kubectl("delete", "namespace", kube.NAMESPACE)


def install(release: str = kube.RELEASE, **node: Any) -> None:
    """Install a Helm release with these values for the nodes."""
    given = kube.values()
    given["node"] |= node
    kube.helm("install", release, str(kube.CHART), "--create-namespace", "-f", "-", given=given)


def reinstall(app: App, remove: Callable[[], None], **node: Any) -> int:
    """Remove the installation and install it again. Return how much the quorum's recovery era increased."""
    before = app.may_lose()
    remove()
    install(**node)
    after = app.journal.next_reign(before.term)
    era = before.term >> ERA_BITS
    kube.settle()
    kube.until("the status has the new term", lambda: app.status()["term"] >= after.term)
    assert not kube.get("events", "-n", app.namespace, "--field-selector=reason=TermsRepeat")
    return (after.term >> ERA_BITS) - era


def condition(kind: str) -> dict[str, str]:
    """Return the LeaderQuorum condition of type ``kind``, or an empty dict if it is not set."""
    status = (quorum() or {}).get("status") or {}
    return next((one for one in status.get("conditions", ()) if one["type"] == kind), {})


def command_in(message: str) -> str:
    """Extract the suggested kubectl command from a message."""
    [command] = re.findall(r"kubectl annotate --overwrite leaderquorum \S+ \S+", message)
    return str(command)


def until_disks_lost() -> str:
    """Wait until the LeaderQuorum reports lost disks, and return the recovery command that it suggests."""
    found = kube.until(
        "the disks are lost", lambda: (one := condition("Available")).get("reason") == "DisksLost" and one
    )
    return command_in(found["message"])


def in_node(*arguments: str) -> str:
    """Run the CLI as an administrator in a node's pod. Use localhost, because DNS may still point to old pods."""
    command = ("leaderlease", *arguments, "--endpoints", "localhost:7400")
    return kube.kubectl("exec", "leaderlease-node-0", *WHERE, "-c", "node", "--", *command)


@pytest.fixture
def forgets(space: str) -> Iterator[None]:
    """At teardown, delete the quorum's recovery record and reinstall the chart.

    Otherwise, later scenarios would inherit changed Helm values or a long recorded lease duration.
    """
    yield
    for release in kube.run("helm", "list", *WHERE, "--short").split():
        kube.run("helm", "uninstall", release, *WHERE, "--wait")
    delete_namespace()
    kube.kubectl("delete", "leaderquorums", "-l", "leaderlease.dev/record-of=default")
    kube.install()


def test_quorum_recovers_automatically_when_reinstalled_without_its_volumes(deploy: Deploy) -> None:
    app, before = deploy(), events("QuorumReinstalled")
    assert reinstall(app, delete_claims) == 1
    assert len(events("QuorumReinstalled") - before) == 1


def test_reinstall_triggers_disaster_recovery_only_if_the_volumes_were_deleted(deploy: Deploy) -> None:
    """Running sidecars receive the new CA. No Event wrongly reports a lost member, a replacement or a resize."""
    app, before = deploy(), [events(reason) for reason in FALSE_REPORTS]
    for _ in range(2):
        assert reinstall(app, kube.uninstall) == 0
        assert reinstall(app, delete_namespace) == 1
    assert reinstall(app, delete_claims) == 1
    assert [events(reason) for reason in FALSE_REPORTS] == before


def test_quorum_is_resized_when_reinstalled_with_a_different_node_count(deploy: Deploy) -> None:
    """The operator first starts pods for all previous members, because their disks may form a majority."""
    app = deploy()
    for remove, replicas, eras in ((delete_claims, 5, 1), (kube.uninstall, 1, 0), (delete_claims, 5, 1)):
        assert reinstall(app, remove, replicas=replicas) == eras
        until_members(replicas)
    assert reinstall(app, delete_claims) == 1
    until_members(3)


@pytest.mark.usefixtures("forgets")
def test_first_election_after_a_reinstall_waits_for_the_longest_lease_duration(deploy: Deploy) -> None:
    app, longest_s = deploy(), 50
    in_node("declare", "jobs/long", "--duration", f"{longest_s}s")
    kube.until("it is recorded", lambda: f'"longestGrantMs":{longest_s}000' in str(kube.get("leaderquorums")))
    before = app.may_lose()
    delete_claims()
    began = boottime_ms()
    install()
    assert app.journal.next_reign(before.term).at > began + longest_s * 1000


@pytest.mark.usefixtures("forgets")
def test_terms_keep_increasing_after_reinstall_under_different_helm_release_name(deploy: Deploy) -> None:
    """The application pods are recreated, because their sidecars know only the first Helm release's addresses."""
    app = deploy()
    before = app.may_lose()
    kube.uninstall()
    try:
        kube.helm("install", "other", str(kube.CHART), "--take-ownership", "-f", "-", given=kube.values())
        kube.kubectl("delete", "pods", "--all", "-n", app.namespace)
        assert app.journal.next_reign(before.term).term >> ERA_BITS == (before.term >> ERA_BITS) + 1
    finally:
        owner = f"meta.helm.sh/release-name={kube.RELEASE}"
        kube.kubectl("annotate", "--overwrite", "crd", *kube.DEFINITIONS, owner)
        policies = str(kube.ROOT / "manifests" / "seal-policy.yaml")
        kube.kubectl("annotate", "--overwrite", "-f", policies, owner, is_checked=False)  # Kubernetes 1.29 has none


def test_recovery_request_is_rejected_for_a_healthy_quorum_but_accepted_after_disk_loss(deploy: Deploy) -> None:
    """A rejected recovery request never takes effect later, and the commands suggested in the status work.

    Lease declarations survive the recovery. No node restarts when the administrator unblocks permanent locks.
    """
    app, refusals = deploy(), events("GiveUpRefused")
    in_node("declare", "jobs/migration", "--duration", "never")
    cluster = quorum()["status"]["clusterUID"]
    kube.kubectl("annotate", "--overwrite", "lq", "default", f"leaderlease.dev/give-up={cluster}")
    kube.until("it is refused", lambda: condition("GiveUpRefused") and events("GiveUpRefused") - refusals)

    app.may_lose()
    kube.kubectl("delete", "pod", "leaderlease-node-1", "leaderlease-node-2", *WHERE)
    kube.settle()
    assert quorum()["status"]["clusterUID"] == cluster

    app.may_lose()
    lose_disks(1, 2)
    command = until_disks_lost()
    assert command.endswith(f"={cluster}/2")
    assert "replacing" not in kube.kubectl("get", "lq")
    kube.until("the lease says so", lambda: "DisksLost" in str(app.status()))
    before = max(app.journal.terms())
    type_in(command)
    after = app.journal.next_reign(before)
    assert after.term >> ERA_BITS == (before >> ERA_BITS) + 1
    kube.settle()
    assert not condition("GiveUpRefused")
    assert "jobs/migration" in in_node("get")

    pods, confirmations = pod_uids(), events("LocksEnded")
    type_in(command_in(kube.until("locks wait", lambda: condition("LocksWaiting"))["message"]))
    kube.until("they are confirmed", lambda: events("LocksEnded") - confirmations and not condition("LocksWaiting"))
    assert pod_uids() == pods

    app.may_lose()
    restored = f"leaderlease.dev/give-up={quorum()['status']['clusterUID']}/restored"
    kube.kubectl("annotate", "--overwrite", "lq", "default", restored)
    era = (after.term >> ERA_BITS) + 1
    app.journal.next_reign(era << ERA_BITS)
    assert not kube.get("events", "-n", app.namespace, "--field-selector=reason=TermsRepeat")
    kube.until("the leftover confirms nothing", lambda: f"era {era} " in condition("LocksWaiting").get("message", ""))


def test_loss_of_all_disks_without_reinstall_requires_manual_recovery(deploy: Deploy) -> None:
    app = deploy()
    before = app.may_lose()
    lose_disks(0, 1, 2)
    command = until_disks_lost()
    assert app.journal.terms() == [before.term]
    type_in(command)
    assert app.journal.next_reign(before.term).term >> ERA_BITS == (before.term >> ERA_BITS) + 1
