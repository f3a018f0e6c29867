"""Unusual pods: slow to start or to end, short of CPU, relabeled, copied for debugging, or on the sidecar's port."""

from pathlib import Path

import pytest
import yaml

from e2e.harness import kube
from e2e.harness.work import IMAGE, SERVICE, Caller, Json, Work
from support.refusals import names

pytestmark = pytest.mark.slow

ROLE = "leaderlease.dev/role"
STARVED_START_S = 600.0
"""How long a sidecar with a CPU limit of 10m may take to start."""


def roles(work: Work) -> dict[str, str]:
    """Return the role label of each pod in the namespace."""
    pods = kube.get("pods", "-n", work.space, "-l", ROLE) or ()
    return {pod["metadata"]["name"]: pod["metadata"]["labels"][ROLE] for pod in pods}


def test_slow_starting_leader_hands_over_to_ready_pod(work: Work) -> None:
    """The slow pod is elected first because no pod is ready at that time."""
    work.declare()
    kube.apply(work.pod("slow", work.template({"START_S": 600})))
    kube.until("the slow pod holds the lease", lambda: work.status().get("holder"))
    kube.apply(work.pod("quick", work.template()))
    job = work.next_job()
    assert (job.pod, job.term) == ("quick", 2)


def test_sidecar_answers_before_the_application_starts_under_its_lowest_limits(work: Work) -> None:
    """The startup probe is a process in the sidecar's container, so it shares these limits."""
    work.declare("20s")
    limits = {"resources-limits-cpu": "50m", "resources-limits-memory": "48Mi"}
    template = work.template(annotations=limits)
    ask = "import urllib.request; urllib.request.urlopen('http://127.0.0.1:4040/livez')"
    template["spec"]["initContainers"] = [{"name": "first", **IMAGE, "command": ["python3", "-c", ask]}]
    work.start(template, replicas=1)
    [pod] = work.pods()
    assert [one["restartCount"] for one in pod["status"]["initContainerStatuses"]] == [0, 0]


def start_starved(work: Work) -> None:
    """Create the pod ``slow``, whose sidecar needs about a minute to start. The pod fails if it asks too early."""
    work.declare("8s")
    ask = "import socket; socket.create_connection(('127.0.0.1', 4040))"
    template = work.template(annotations={"resources-limits-cpu": "10m"}, command=["python3", "-c", ask])
    template["spec"] |= {"terminationGracePeriodSeconds": 2, "restartPolicy": "Never"}
    kube.apply(work.pod("slow", template))


def test_pod_whose_sidecar_is_still_starting_shows_its_log_and_can_be_evicted(space: str, tmp_path: Path) -> None:
    work = Work(space, tmp_path)  # the fixture would expect a leader
    start_starved(work)

    def running() -> list[Json]:
        statuses = work.pods()[0]["status"].get("initContainerStatuses") or ()
        return [one for one in statuses if "running" in one["state"]]

    [sidecar] = kube.until("the kubelet shows the sidecar", running)
    assert (sidecar["started"], sidecar["restartCount"]) == (False, 0)
    work.kubectl("logs", "slow", "-c", "leaderlease")
    work.kubectl("patch", "pod", "slow", "--type=merge", "-p", '{"metadata": {"finalizers": ["example.com/keep"]}}')
    try:
        work.evict("slow")
        kube.until("the pod has ended", lambda: work.pods()[0]["status"]["phase"] in ("Succeeded", "Failed"))
        [application] = work.pods()[0]["status"]["containerStatuses"]
        assert "containerID" not in application
    finally:
        work.kubectl("patch", "pod", "slow", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')


def test_starved_sidecar_answers_before_the_application_starts_and_is_not_restarted(space: str, tmp_path: Path) -> None:
    work = Work(space, tmp_path)  # the fixture would expect a leader
    start_starved(work)
    kube.until("it has ended", lambda: work.pods()[0]["status"]["phase"] in ("Succeeded", "Failed"), STARVED_START_S)
    status = work.pods()[0]["status"]
    assert (status["phase"], status["initContainerStatuses"][0]["restartCount"]) == ("Succeeded", 0)


@pytest.mark.parametrize("limit", ["1", "100m"], ids=["hook", "probe"])
def test_application_does_not_start_while_its_sidecar_exits_at_the_start(
    space: str, tmp_path: Path, limit: str
) -> None:
    work = Work(space, tmp_path)  # the fixture would expect a leader
    work.declare()
    plain = yaml.safe_dump(work.pod("broken", work.template(annotations={"resources-limits-cpu": limit})))
    injected = yaml.safe_load(kube.kubectl("create", "--dry-run=server", "-o=yaml", "-f", "-", stdin=plain))
    injected["spec"]["initContainers"][0]["args"].append("--no-such-flag")
    metadata = {key: injected["metadata"][key] for key in ("labels", "annotations")}
    kube.apply(work.pod("broken", {"metadata": metadata, "spec": injected["spec"]}))

    def has_restarted() -> bool:
        return any(one["restartCount"] >= 2 for one in work.pods()[0]["status"].get("initContainerStatuses") or ())

    kube.until("the sidecar has failed twice", has_restarted, poll_s=1)
    [application] = work.pods()[0]["status"]["containerStatuses"]
    assert (application["state"].keys(), application["lastState"]) == ({"waiting"}, {})
    names(kube.until("it has a log", lambda: work.kubectl("logs", "broken", "-c", "leaderlease")), "--no-such-flag")


@pytest.mark.parametrize("cause", ["init container", "preStop"])
def test_rollout_with_a_long_lease_is_quick_with_the_remedy_that_the_warning_names(work: Work, cause: str) -> None:
    """Without the remedy, the lease or the hook would outlast the test."""
    if cause == "preStop":
        wait = ["sh", "-c", "until [ -e /journal/over ]; do sleep 1; done"]
        template = work.template(lifecycle={"preStop": {"exec": {"command": wait}}})
        template["spec"]["terminationGracePeriodSeconds"] = 600
    else:
        template = work.template({"PORT": 0}, readinessProbe=None)
        template["spec"]["initContainers"] = [{"name": "migrate", **IMAGE, "command": ["true"]}]
    work.declare("10m")
    plain = yaml.safe_dump(work.pod("plain", template))
    template["metadata"]["annotations"] = {"leaderlease.dev/max-remaining-seconds": "3"}
    try:
        job = work.start(template, replicas=1)
        dry_run = ("create", "--dry-run=server", "-o=jsonpath={.metadata.annotations}", "-f", "-")
        names(kube.kubectl(*dry_run, stdin=plain), cause, "max-remaining-seconds")
        work.kubectl("rollout", "restart", "deploy/app")
        assert work.next_job(after=job).pod != job.pod
    finally:
        (work.folder / "over").touch()


def test_leader_loses_the_lease_when_its_pod_labels_no_longer_match(work: Work) -> None:
    """If the injection label is removed, the pod also loses its role label."""
    work.declare(leaderService=SERVICE)
    job = work.start(work.template())
    caller = Caller(work.space, work.folder)
    work.kubectl("label", "pod", job.pod, "app=quarantine", "--overwrite")
    after = work.next_job(after=job)
    assert caller.wait_steady() == after.pod != job.pod
    kube.until("it is a standby", lambda: roles(work)[job.pod] == "standby")
    work.kubectl("label", "pod", after.pod, "leaderlease.dev/inject-")
    third = work.next_job(after=after)
    assert caller.wait_steady() == third.pod
    assert third.pod not in (job.pod, after.pod)
    kube.until(
        "only the leader has that role", lambda: [p for p, r in roles(work).items() if r == "leader"] == [third.pod]
    )
    assert after.pod not in roles(work)


def test_named_target_port_reaches_a_new_leader_that_listens_on_another_number(work: Work) -> None:
    ports = [{"name": "http", "port": 80, "targetPort": "web"}]
    work.declare(leaderService={**SERVICE, "type": "NodePort", "ports": ports})

    def pod(name: str, port: int) -> Json:
        probe = {"tcpSocket": {"port": port}, "periodSeconds": 1}
        named = [{"name": "web", "containerPort": port}]
        return work.pod(name, work.template({"PORT": port}, ports=named, readinessProbe=probe))

    kube.apply(pod("first", 8080))
    job = work.next_job()
    caller = Caller(work.space, work.folder)
    assert caller.wait_steady() == "first"
    kube.apply(pod("second", 9090))
    work.wait_ready(2)
    work.kubectl("delete", "pod", "first")
    assert work.next_job(after=job).pod == caller.wait_steady() == "second"


def test_pod_copies_created_by_kubectl_debug_start_but_never_become_leader(work: Work) -> None:
    """The copied pods are not elected even though any pod may hold the lease and it is vacant for a while."""
    work.declare(candidates={})
    job = work.start(work.template(), replicas=1)
    # kubectl 1.29 lacks this option, and always keeps the annotations.
    keep = [option for option in ("--keep-annotations",) if option in kube.kubectl("debug", "--help")]
    for name, options in {"plain": [], "annotated": keep}.items():
        work.kubectl("debug", job.pod, f"--copy-to={name}", *options, "--container=app", "--", "sleep", "600")
    work.kubectl("wait", "pod/plain", "pod/annotated", "--for=jsonpath={.status.phase}=Running", "--timeout=60s")
    work.kubectl("delete", "pod", job.pod, "--wait=false")
    assert work.next_job(after=job).term == job.term + 1


@pytest.mark.parametrize("port", [4040, 4041])
def test_pod_is_rejected_if_its_application_uses_the_same_port_as_the_sidecar(work: Work, port: int) -> None:
    """The error message names the annotation that changes the sidecar's port."""
    work.declare(leaderService={**SERVICE, "ports": [{"name": "http", "port": 80, "targetPort": port}]})
    container = {
        "ports": [{"containerPort": port}],
        "readinessProbe": {"tcpSocket": {"port": port}, "periodSeconds": 1},
    }
    pod = work.pod("refused", work.template({"PORT": port}, **container))
    refusal = kube.kubectl("create", "-f", "-", stdin=yaml.safe_dump(pod), is_checked=False)
    assert str(port) in refusal
    assert "leaderlease.dev/port" in refusal or "leaderlease.dev/pod-port" in refusal
    job = work.start(work.template({"PORT": port}, {"port": "5050"}, **container), replicas=1)
    assert Caller(work.space, work.folder).wait_steady() == job.pod
