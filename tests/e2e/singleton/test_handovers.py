"""A static program, Redis and a program on musl go through each handover and each fault together."""

import os
import signal

import pytest

from e2e.harness import kube
from e2e.harness.reigns import boottime_ms
from e2e.harness.runs import Run
from e2e.harness.singletons import ALL, POLL_S, WRAPPER, Singletons, with_marker

LAST_WORDS = {"ledger": "stops", "redis": "Redis is now ready to exit, bye bye...", "tally": "stops"}


def assert_stopped_in_order(runs: list[Run]) -> None:
    """Assert that each program had the time to handle SIGTERM."""
    kube.until("each program has logged its shutdown", lambda: all(LAST_WORDS[run.name] in run.said for run in runs))


def assert_moved(before: list[Run], after: list[Run]) -> None:
    assert not {run.uid for run in before} & {run.uid for run in after}


def test_transfer_moves_each_program_to_its_standby(singletons: Singletons) -> None:
    before = singletons.start_all()
    for run in before:
        singletons.transfer(run)
    after = singletons.successors(before)
    assert singletons.settled(*ALL) == after
    assert_moved(before, after)
    assert_stopped_in_order(before)
    assert [len(singletons.runs.of(name)) for name in ALL] == [2, 2, 2]
    assert singletons.restarts(*ALL) == 0


@pytest.mark.slow
def test_rollout_moves_each_program_and_prestop_runs_only_in_a_deleted_leader(singletons: Singletons) -> None:
    before = singletons.start_all()
    singletons.kubectl("rollout", "restart", "deployment")
    singletons.kubectl("rollout", "status", "deployment", "--timeout=170s")
    after = singletons.settled(*ALL)
    assert_moved(before, after)
    assert_stopped_in_order(before)
    singletons.kubectl("delete", "pod", after[0].pod)
    assert_stopped_in_order(after[:1])
    assert ["drains" in run.said for run in (before[0], after[0])] == [False, True]
    assert singletons.events("FailedPreStopHook") == []
    assert singletons.restarts(*ALL) == 0


@pytest.mark.slow
@pytest.mark.alone
def test_drain_moves_each_program(singletons: Singletons) -> None:
    host, before = singletons.gather(singletons.start_all())
    kube.drain(host)
    assert_moved(before, singletons.settled(*ALL))
    assert_stopped_in_order(before)


@pytest.mark.slow
def test_forced_deletion_moves_each_program(singletons: Singletons) -> None:
    before = singletons.start_all()
    singletons.kubectl("delete", "pod", *(run.pod for run in before), "--force", "--grace-period=0", "--wait=false")
    assert_moved(before, singletons.settled(*ALL))
    kube.until("the old pods have no process", lambda: not any(kube.processes_of(run.uid) for run in before))


@pytest.mark.slow
@pytest.mark.alone
def test_standbys_take_over_from_a_killed_host_and_keep_working_when_it_returns(singletons: Singletons) -> None:
    host, before = singletons.gather(singletons.start_all())
    with kube.broken(("node", "kill", host), ("node", "start", host)):
        after = singletons.successors(before)
    assert_moved(before, after)

    # The init container runs again, and finds its earlier copy.
    kube.until("the host has restarted its containers", lambda: singletons.restarts(*ALL) == len(ALL), poll_s=POLL_S)
    singletons.runs.find_kubelets()
    assert singletons.settled(*ALL) == after
    kube.settle()
    for run in after:
        singletons.transfer(run)
    assert [run.uid for run in singletons.successors(after)] == [run.uid for run in before]


@pytest.mark.slow
@pytest.mark.alone
def test_programs_on_a_partitioned_host_stop_before_their_successors_start(singletons: Singletons) -> None:
    host, before = singletons.gather(singletons.start_all())
    with kube.broken(("node", "partition", host), ("node", "heal", host)):
        after = singletons.successors(before)
        assert_stopped_in_order(before)
    kube.settle()
    assert_moved(before, after)
    assert singletons.settled(*ALL) == after
    assert singletons.restarts(*ALL) == 0


@pytest.mark.slow
@pytest.mark.alone
@pytest.mark.usefixtures("stops_api_server")
def test_programs_keep_working_and_fail_over_while_api_server_is_down(singletons: Singletons) -> None:
    before = singletons.start_all()
    with kube.broken(("api", "stop"), ("api", "start")):
        expired_ms = boottime_ms() + kube.DURATION_S * 1000
        kube.until("all have worked for longer than a lease", lambda: all(run.until_ms > expired_ms for run in before))
        for run in before:
            os.kill(run.pid, signal.SIGKILL)
        after = singletons.successors(before)
    assert_moved(before, after)
    assert singletons.settled(*ALL) == after


@pytest.mark.slow
@pytest.mark.alone
def test_marked_pod_that_missed_the_webhook_never_starts_its_program_and_is_replaced(singletons: Singletons) -> None:
    marked = (singletons.workload(name, with_marker(singletons.template(name))) for name in ALL)
    kube.apply(*map(singletons.lease, ALL), *marked)
    before = singletons.settled(*ALL)
    standbys = {pod["metadata"]["name"] for pod in singletons.pods(*ALL)} - {run.pod for run in before}

    def failed_twice() -> set[str]:
        return {
            pod["metadata"]["uid"]
            for pod in singletons.pods(*ALL)
            for status in pod["status"].get("containerStatuses", ())
            if WRAPPER not in {one["name"] for one in pod["spec"].get("initContainers", ())}
            and status["restartCount"]
            and status["lastState"].get("terminated", {}).get("reason") == "StartError"
        }

    with kube.operators_away():
        singletons.kubectl("delete", "pod", *standbys)
        kube.until("the new pods fail to start", lambda: len(failed_twice()) == len(ALL), poll_s=POLL_S)
    assert singletons.settled(*ALL) == before
    assert [run for name in ALL for run in singletons.runs.of(name)] == before
