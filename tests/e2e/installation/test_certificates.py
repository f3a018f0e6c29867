"""Certificate renewal and CA rotation in a default installation. A rollback must not restore old certificates."""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from e2e.harness import kube, members
from e2e.harness.journal import Line
from e2e.harness.kube import App, Deploy
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import example
from support import aging

CONDITION = "CertificateExpiresSoon"
CRON_JOB = "cronjob/leaderlease-certificates"
LEFT_S = 150
"""The remaining certificate lifetime: long enough to observe the warning and renew."""
HERE = ("-n", kube.NAMESPACE)
CAS = ("secret/leaderlease-node-ca", "secret/leaderlease-webhook-ca")
EXAMPLES = {"reports": "run.yaml", "invoices": "sdk.yaml"}
"""The examples without a sidecar, by their lease."""
KUBELET_S = 180.0
"""The longest wait until the kubelet has updated a mounted file."""

pytestmark = [pytest.mark.slow, pytest.mark.alone]


def secret(name: str) -> Any:
    """Return a Secret of the installation."""
    return kube.get("secret", f"leaderlease-{name}", *HERE)


def in_secrets() -> dict[str, Any]:
    """Return the data of all Secrets."""
    return {name: secret(name)["data"] for name in aging.SECRETS}


def bundles() -> set[str]:
    """Return the caBundles of the webhooks."""
    found = kube.get("mutatingwebhookconfiguration", f"leaderlease-{kube.NAMESPACE}")
    return {one["clientConfig"]["caBundle"] for one in found["webhooks"]}


def patch(target: str, body: dict[str, Any]) -> None:
    """Patch an object using the CronJob's field manager name.

    The next run of the CronJob then gives up ownership of the patched fields along with its own.
    """
    arguments = ("--type=merge", "--field-manager=leaderlease", "--patch-file=/dev/stdin")
    kube.kubectl("patch", target, *HERE, *arguments, stdin=json.dumps(body))


def remount() -> None:
    """Annotate the pods so that the kubelet refreshes their mounted Secrets immediately, which saves a minute."""
    kube.kubectl("annotate", "pods", *HERE, "-l", kube.MINE, "--overwrite", f"remount={time.time()}", is_checked=False)


def run_job() -> None:
    """Run the CronJob now."""
    name = f"renew-{time.time_ns()}"
    kube.kubectl("create", "job", name, f"--from={CRON_JOB}", *HERE)
    kube.kubectl("wait", f"job/{name}", "--for=condition=Complete", "--timeout=120s", *HERE)
    kube.kubectl("delete", "job", name, "--ignore-not-found", *HERE)


def finish_replacement() -> None:
    """Skip both overlap periods, and run the second and third step of each CA rotation in progress."""
    for _ in range(2):
        for one in CAS:
            patch(one, aging.overlap_over())
        run_job()


def wait_until_pods_trust(app: App, *, cas: int) -> None:
    """Assert that the nodes trust exactly ``cas`` CAs, and wait until the application's pods have the same bundle."""
    trusted = aging.entry(secret("node-tls"), "ca.crt").decode()
    assert trusted.count("BEGIN CERTIFICATE") == cas
    kube.until(
        "the pods trust the same CAs as the nodes",
        lambda: remount() or all(trusted in pod["metadata"]["annotations"].values() for pod in app.pods()),
        poll_s=3,
    )


def assert_new_pod_joins(app: App, leader: Line, since_ms: float) -> None:
    """Assert that a new pod gets a working sidecar, and that the leader kept its term without interruption."""
    app.force_delete(next(pod["metadata"]["name"] for pod in app.pods() if pod["metadata"]["uid"] != leader.uid))
    kube.until("the pod is replaced", lambda: len(app.pods()) == 3)
    assert [len(pod["spec"].get("initContainers", ())) for pod in app.pods()] == [1, 1, 1]
    app.wait_ready()
    app.assert_uninterrupted(leader, since_ms)


@pytest.fixture
def restored(space: str) -> Iterator[None]:
    """Restore the installation's shared Helm values at teardown."""
    yield
    patch(CRON_JOB, {"spec": {"suspend": False}})
    run_job()
    kube.install()


@pytest.mark.usefixtures("restored")
def test_certificates_are_renewed_without_helm_and_survive_a_rollback(deploy: Deploy) -> None:
    app = deploy()
    leader, began = app.leader(), boottime_ms()
    patch(CRON_JOB, {"spec": {"suspend": True}})
    kube.upgrade("--set", "tls.selfSigned.schedule=* * * * *")
    first = kube.current_revision()
    assert kube.quorum_condition(CONDITION) == ""

    expires = boottime_ms() + 1000 * LEFT_S
    for kind, ca in aging.LEAVES.items():
        patch(
            f"secret/leaderlease-{kind}-tls", aging.aged(kind, secret(f"{kind}-tls"), secret(f"{ca}-ca"), left_s=LEFT_S)
        )
    kube.until("the LeaderQuorum warns", lambda: remount() or kube.quorum_condition(CONDITION) == "True", poll_s=3)
    events = kube.get("events", "-n", "default", "--field-selector", f"reason={CONDITION}")
    assert {one["type"] for one in events} == {"Warning"}

    patch(CRON_JOB, {"spec": {"suspend": False}})
    ends = lambda: [aging.certificate(secret(f"{kind}-tls")).not_valid_after_utc for kind in aging.LEAVES]  # noqa: E731
    kube.until("the CronJob renews", lambda: min(ends()).timestamp() > time.time() + 364 * 86_400, poll_s=1)
    kube.until("the warning ends", lambda: remount() or kube.quorum_condition(CONDITION) == "", 180, poll_s=3)
    kube.sleep_until(expires)
    assert_new_pod_joins(app, leader, began)

    renewed = in_secrets()
    kube.upgrade()
    assert in_secrets() == renewed
    kube.roll_back(first)
    assert in_secrets() == renewed
    assert_new_pod_joins(app, leader, began)


@pytest.mark.usefixtures("restored")
def test_rotated_ca_certificates_survive_helm_rollback(deploy: Deploy) -> None:
    finish_replacement()  # a rotation started by another scenario would delay the new one
    remount()
    app = deploy()
    leader, began = app.leader(), boottime_ms()
    kube.upgrade()
    first, old = kube.current_revision(), in_secrets()
    kube.kubectl("annotate", *CAS, *HERE, "--overwrite", f"leaderlease.dev/rotate={time.time()}")
    run_job()
    wait_until_pods_trust(app, cas=2)
    finish_replacement()
    replaced = in_secrets()
    assert all(replaced[name]["tls.crt"] != old[name]["tls.crt"] for name in aging.SECRETS)
    wait_until_pods_trust(app, cas=1)
    assert_new_pod_joins(app, leader, began)

    kube.upgrade()
    kube.roll_back(first)
    assert in_secrets() == replaced
    assert bundles() == {replaced["webhook-tls"]["ca.crt"]}
    assert_new_pod_joins(app, leader, began)


def wait_until_mounted(space: str, *, cas: int) -> None:
    """Wait until every pod of a namespace has the nodes' ``cas`` CAs in its directory."""
    trusted = aging.entry(secret("node-tls"), "ca.crt").decode().strip()
    assert trusted.count("BEGIN CERTIFICATE") == cas
    show = ("python3", "-c", "import os; print(open(os.environ['LEADERLEASE_POD_DIR'] + '/ca.crt').read())")

    def is_mounted() -> bool:
        remount()
        names = [pod["metadata"]["name"] for pod in kube.get("pods", "-n", space)]
        return all(kube.kubectl("exec", name, "-n", space, "--", *show).strip() == trusted for name in names)

    kube.until("the pods have the CAs of the nodes", is_mounted, KUBELET_S, poll_s=3)


def reign(space: str, lease: str) -> tuple[str, int]:
    """Return the pod that holds a lease, or an empty string, and the term."""
    status = kube.get("ll", lease, "-n", space).get("status") or {}
    return (status.get("holder") or {}).get("podName", ""), status.get("term", 0)


@pytest.mark.usefixtures("restored")
def test_examples_without_sidecar_keep_their_leases_through_a_replaced_ca(space: str) -> None:
    """All nodes restart after the old CA is gone, so every running program needs a new connection."""
    finish_replacement()  # a rotation started by another scenario would delay the new one
    remount()
    for lease, file in EXAMPLES.items():
        kube.apply(*example(file, space))
        kube.kubectl("rollout", "status", f"deployment/{lease}", "-n", space, "--timeout=120s")
    kube.until("both have a leader", lambda: all(reign(space, lease)[0] for lease in EXAMPLES))
    before = {lease: reign(space, lease) for lease in EXAMPLES}

    old = secret("node-tls")["data"]["ca.crt"]
    kube.kubectl("annotate", *CAS, *HERE, "--overwrite", f"leaderlease.dev/rotate={time.time()}")
    run_job()
    wait_until_mounted(space, cas=2)
    finish_replacement()
    assert secret("node-tls")["data"]["ca.crt"] != old
    wait_until_mounted(space, cas=1)
    nodes = set(members.pod_uids())
    kube.kubectl("rollout", "restart", kube.QUORUM, *HERE)
    kube.until("all nodes are new", lambda: nodes.isdisjoint(members.pod_uids()), kube.INSTALL_TIMEOUT_S, poll_s=1)
    kube.settle()

    for lease, (leader, term) in before.items():
        [standby] = {pod["metadata"]["name"] for pod in kube.get("pods", "-n", space, "-l", f"app={lease}")} - {leader}
        told = kube.kubectl("exec", standby, "-n", space, "--", "leaderlease", "why", f"{space}/{lease}", "-o", "json")
        assert (json.loads(told)["holder"]["name"], json.loads(told)["term"]) == (leader, term)
        kube.kubectl("delete", "pod", leader, "-n", space)
        kube.until("the standby follows", lambda lease=lease, standby=standby: reign(space, lease)[0] == standby)
