"""Each revision of a singleton is tried as the leader. The programs' own logs say who has worked."""

import os
import signal

import pytest

from e2e.harness import kube, plugin
from e2e.harness.reigns import boottime_ms
from e2e.harness.runs import Run
from e2e.harness.singletons import POLL_S, REPLICAS, Singletons, variables, with_marker, without_wrapper
from leaderlease.controller.kube.resource import TRIAL_S
from leaderlease.controller.leases.trials import PAUSE_S
from support.refusals import names

EXITS, NEVER_LISTENS = "BROKEN=1", "WARM_UP=1h"
QUICK = {"startupProbe": None, "livenessProbe": None}
"""Without them, a trial has its default length."""


def deploy(singletons: Singletons, kind: str = "Deployment", replicas: int = REPLICAS, **lease: object) -> Run:
    template = singletons.template("ledger", **QUICK)
    kube.apply(singletons.lease("ledger", **lease), singletons.workload("ledger", template, kind, replicas=replicas))
    return singletons.settled("ledger", replicas=replicas)[0]


def runs_with(singletons: Singletons, setting: str) -> list[Run]:
    return [run for run in singletons.runs.of("ledger") if f"has {setting}" in run.said]


def release(singletons: Singletons, setting: str, workload: str = "deployment/ledger") -> Run:
    """Roll out a variable, and return the run of its trial."""
    singletons.kubectl("set", "env", workload, setting)
    return kube.until("the new program runs", lambda: runs_with(singletons, setting))[0]


def wait_rolled_out(singletons: Singletons, workload: str = "deployment/ledger") -> None:
    singletons.kubectl("rollout", "status", workload, "--timeout=170s")


def test_running_deployment_is_converted_and_survives_a_broken_release(singletons: Singletons) -> None:
    plain = without_wrapper(singletons.template("ledger", **QUICK))
    kube.apply(singletons.lease("ledger"), singletons.workload("ledger", plain, replicas=1))
    kube.until("the program runs without a lease", lambda: singletons.runs.of("ledger"))
    converted = singletons.workload("ledger", singletons.template("ledger", **QUICK))
    names(singletons.refusal(converted), f"{singletons.space}/ledger", "scale deployment/ledger --replicas=0")
    kube.apply(singletons.workload("ledger", plain, replicas=0))
    kube.until("its pod is gone", lambda: not singletons.pods("ledger"), poll_s=POLL_S)
    kube.apply(converted)
    singletons.settled("ledger")
    good = singletons.ready_pods("ledger")

    broken = release(singletons, EXITS)
    assert singletons.successors([broken])[0].uid in good
    names(singletons.wait_cause("ledger", "RevisionFailed"), broken.pod)
    assert singletons.ready_pods("ledger") == good

    singletons.kubectl("set", "env", "deployment/ledger", "BROKEN-", "FIXED=1")
    assert singletons.settled("ledger") == kube.until("it runs", lambda: runs_with(singletons, "FIXED=1"))
    assert runs_with(singletons, EXITS) == [broken]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "replicas", "defect"),
    [
        ("Deployment", 1, EXITS),
        ("Deployment", 1, NEVER_LISTENS),
        ("Deployment", 2, NEVER_LISTENS),
        ("StatefulSet", 2, NEVER_LISTENS),
    ],
)
def test_broken_release_is_tried_once_and_the_old_program_returns(
    singletons: Singletons, kind: str, replicas: int, defect: str
) -> None:
    workload = f"{kind.lower()}/ledger"
    first = deploy(singletons, kind, replicas)
    good = singletons.ready_pods("ledger")
    broken = release(singletons, defect, workload)
    (back,) = singletons.successors([broken])
    print(f"the old program was away for {(back.ready_ms - first.until_ms) / 1000:.1f} s")
    assert back.uid in good
    singletons.wait_cause("ledger", "RevisionFailed")
    names(plugin.run("why", f"{singletons.space}/ledger").out, "RevisionFailed", broken.pod)
    later_ms = boottime_ms() + PAUSE_S * 1000
    kube.until("it has worked for longer than the pause between trials", lambda: back.until_ms > later_ms)
    assert (runs_with(singletons, defect), len(singletons.events("RevisionFailed"))) == ([broken], 1)
    assert singletons.ready_pods("ledger") <= good

    singletons.kubectl("rollout", "undo", workload)
    if kind == "StatefulSet":
        singletons.kubectl("delete", "pod", broken.pod)
    assert singletons.settled("ledger", replicas=replicas) == [back]
    singletons.kubectl("wait", "leaderlease/ledger", "--for=condition=Ready", "--timeout=60s")


@pytest.mark.slow
def test_transfer_to_a_failed_pod_repeats_its_trial(singletons: Singletons) -> None:
    deploy(singletons)
    slow = release(singletons, "WARM_UP=10s")
    os.kill(slow.pid, signal.SIGKILL)
    singletons.wait_cause("ledger", "RevisionFailed")
    lease = f"{singletons.space}/ledger"
    kube.until("it waits again", lambda: slow.pod in plugin.run("get", lease, "-o", "json").out, poll_s=POLL_S)
    assert plugin.run("transfer", lease, "--to", slow.pod).code == 0
    wait_rolled_out(singletons)
    assert singletons.settled("ledger")[0].uid == slow.uid


@pytest.mark.slow
def test_program_that_needs_longer_than_a_trial_rolls_out_with_a_startup_probe(singletons: Singletons) -> None:
    singletons.start("ledger")
    slow = release(singletons, f"WARM_UP={TRIAL_S + 10}s")
    wait_rolled_out(singletons)
    assert singletons.settled("ledger") == [slow]


@pytest.mark.slow
def test_program_without_probes_that_exits_after_a_moment_fails_its_trial(singletons: Singletons) -> None:
    first = singletons.start("ledger", readinessProbe=None, **QUICK)
    good = singletons.ready_pods("ledger")
    for_six_seconds = ["/ledger", "time", "3", "/ledger", "job"]
    template = singletons.template("ledger", command=for_six_seconds, readinessProbe=None, **QUICK)
    kube.apply(singletons.workload("ledger", template))
    singletons.wait_cause("ledger", "RevisionFailed")
    assert singletons.successors([first])[0].uid in good
    assert singletons.ready_pods("ledger") == good


@pytest.mark.slow
def test_old_program_that_ignores_its_signal_does_not_stop_a_rollout(singletons: Singletons) -> None:
    template = singletons.template("ledger", **QUICK)
    template["spec"]["terminationGracePeriodSeconds"] = 3
    kube.apply(singletons.lease("ledger"), singletons.workload("ledger", template))
    (first,) = singletons.settled("ledger")
    os.kill(first.pid, signal.SIGUSR1)
    new = release(singletons, "FIXED=1")
    assert (singletons.settled("ledger"), "stops" in first.said) == ([new], False)


@pytest.mark.slow
def test_preference_for_the_first_pod_waits_for_the_trial_of_the_second(singletons: Singletons) -> None:
    deploy(singletons, "StatefulSet", preference={"policy": "Ordinal"})
    tried = release(singletons, "WARM_UP=3s", "statefulset/ledger")
    wait_rolled_out(singletons, "statefulset/ledger")
    assert (tried.pod, bool(tried.ready_ms)) == ("ledger-1", True)
    kube.until("the first pod leads", lambda: runs_with(singletons, "WARM_UP=3s")[-1].pod == "ledger-0")


@pytest.mark.slow
def test_adding_the_label_to_the_marker_is_an_ordinary_rollout(singletons: Singletons) -> None:
    marked = singletons.workload("ledger", with_marker(singletons.template("ledger")), minReadySeconds=2)
    kube.apply(singletons.lease("ledger", preference={"policy": "NewestReplicaSet"}), marked)
    (first,) = singletons.settled("ledger")
    kube.apply(singletons.workload("ledger", singletons.template("ledger", env=variables(LABELLED="1"))))
    wait_rolled_out(singletons)
    assert singletons.runs.of("ledger") == [first, *singletons.settled("ledger")]


@pytest.mark.slow
@pytest.mark.alone
def test_host_that_dies_during_a_trial_gives_no_verdict(singletons: Singletons) -> None:
    deploy(singletons)
    good = singletons.ready_pods("ledger")
    tried = release(singletons, "WARM_UP=20s")
    host = kube.get("pod", tried.pod, "-n", singletons.space)["spec"]["nodeName"]
    with kube.broken(("node", "kill", host), ("node", "start", host)):
        assert singletons.successors([tried])[0].uid in good
    kube.until("the host has restarted its containers", lambda: singletons.restarts("ledger"), poll_s=POLL_S)
    singletons.runs.find_kubelets()
    wait_rolled_out(singletons)
    assert "has WARM_UP=20s" in singletons.settled("ledger")[0].said
    assert singletons.events("RevisionFailed") == []


@pytest.mark.slow
@pytest.mark.alone
def test_trial_ends_on_time_although_all_operators_restart(singletons: Singletons) -> None:
    deploy(singletons)
    good = singletons.ready_pods("ledger")
    broken = release(singletons, NEVER_LISTENS)
    singletons.wait_cause("ledger", "RevisionOnTrial")

    def on_trial() -> list[dict[str, object]]:
        revisions = kube.get("leaderlease", "ledger", "-n", singletons.space)["status"]["revisions"]
        return [one for one in revisions if one["verdict"] == "OnTrial"]

    before = kube.until("the status has the trial", on_trial)
    with kube.operators_away():
        pass
    kube.settle()
    assert on_trial() in (before, [])
    assert singletons.successors([broken])[0].uid in good
    singletons.wait_cause("ledger", "RevisionFailed")
    assert runs_with(singletons, NEVER_LISTENS) == [broken]


@pytest.mark.slow
@pytest.mark.alone
def test_failover_works_without_the_operator_and_new_pods_and_templates_are_refused(singletons: Singletons) -> None:
    first = deploy(singletons)
    with kube.operators_away():
        singletons.kubectl("delete", "pod", first.pod)
        (second,) = singletons.successors([first])
        kube.until("the replacement is refused", lambda: singletons.events("FailedCreate"), poll_s=POLL_S)
        change = ("-n", singletons.space, "set", "env", "deployment/ledger", "A=1")
        names(kube.kubectl(*change, is_checked=False), "workloads.leaderlease.dev")
        kube.apply(singletons.workload("plain", without_wrapper(singletons.template("plain")), replicas=1))
        kube.until("a workload without the label starts", lambda: singletons.runs.of("plain"))
    assert singletons.settled("ledger") == [second]
