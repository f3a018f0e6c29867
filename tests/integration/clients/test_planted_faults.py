"""The suite can fail: without one rule of a library, the scenario for that rule does."""

import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from integration.clients import test_bad_input as bad_input
from integration.clients import test_bad_sidecars as bad_sidecars
from integration.clients import test_jobs as jobs
from integration.clients import test_leaders as leaders
from integration.clients import test_locks as locks
from integration.clients.lab import Lab
from integration.clients.languages import build_driver
from support.manual import ROOT
from support.sidecars import Sidecars
from support.tables import first_in_ci

PATIENCE_S = 15
"""Many faults show as an event that never comes."""
JAVA = "java/src/main/java/dev/leaderlease"


class Fault(NamedTuple):
    """``file`` is below ``clients/``, and has the text ``right`` once."""

    file: str
    right: str
    wrong: str
    scenario: Callable[[Lab], None]


FAULTS = {
    "deadline counts from the answer": Fault(
        "node/src/sidecar.js",
        "since: askedAt +",
        "since: performance.now() +",
        bad_sidecars.test_answer_that_arrives_after_its_deadline_starts_no_work,
    ),
    "no cancellation at the deadline": Fault(
        "go/lease.go",
        "func() { lease.cancel(errDeadline) }",
        "func() {}",
        bad_sidecars.test_frozen_sidecar_cancels_the_work_before_a_rival_begins,
    ),
    "deadline does not move": Fault(
        f"{JAVA}/Lock.java",
        "lease.extend(answer.deadlineNanos(answer.remainingMs));",
        "",
        locks.test_one_long_step_keeps_its_lock_and_the_waiter_begins_after_it,
    ),
    "check relies on the timer": Fault(
        "node/src/lease.js",
        "if (!this.lasts(needMs))",
        "if (this.signal.aborted)",
        leaders.test_check_fails_after_a_freeze_before_any_timer_has_fired,
    ),
    "release does not wait for the work": Fault(
        "go/terms.go",
        "if !extended[shard] {",
        "if !extended[shard] || f.ctx.Err() != nil { f.release(listed.Lease, shardTerm{shard, lease.Term})",
        leaders.test_work_that_is_slow_to_stop_keeps_its_lease_at_a_shutdown,
    ),
    "release names no term": Fault(
        "node/src/terms.js",
        "&term=${term}",
        "",
        leaders.test_step_down_and_shutdown_cancel_the_work_and_release_after_it,
    ),
    "release names no caller": Fault(
        "node/src/terms.js",
        "&caller=${this.#caller}",
        "",
        leaders.test_two_processes_of_a_pod_lead_together_and_the_last_one_releases,
    ),
    "work begins again in a released term": Fault(
        "node/src/terms.js",
        "!holding && isNew &&",
        "!holding &&",
        bad_sidecars.test_no_work_begins_in_a_term_whose_release_may_still_arrive,
    ),
    "step-down cancels nothing": Fault(
        f"{JAVA}/Follower.java",
        "lease.cancel(STEP_DOWN);",
        "",
        leaders.test_step_down_and_shutdown_cancel_the_work_and_release_after_it,
    ),
    "shutdown does not wait": Fault(
        "go/terms.go",
        "done != nil || len(f.working)+len(f.releasing) > 0",
        "done != nil",
        leaders.test_work_that_is_slow_to_stop_keeps_its_lease_at_a_shutdown,
    ),
    "requests use the proxy of Node.js": Fault(
        "node/src/sidecar.js",
        "method, agent, signal }",
        "method, signal }",
        leaders.test_step_down_and_shutdown_cancel_the_work_and_release_after_it,
    ),
    "requests use the proxy of Java": Fault(
        f"{JAVA}/Sidecar.java",
        "openConnection(Proxy.NO_PROXY)",
        "openConnection()",
        leaders.test_step_down_and_shutdown_cancel_the_work_and_release_after_it,
    ),
    "timeout ends with the headers": Fault(
        "node/src/sidecar.js",
        "json(response).then(",
        "clearTimeout(timer); json(response).then(",
        bad_sidecars.test_stalled_body_times_out,
    ),
    "missing sidecar ends the call": Fault(
        "go/terms.go",
        "if isFinal(err) {",
        "if err != nil {",
        bad_sidecars.test_missing_sidecar_is_logged_once_and_a_restarted_one_continues_the_term,
    ),
    "each attempt is logged": Fault(
        f"{JAVA}/Retries.java",
        "pauseMs == 0 ||",
        "true ||",
        bad_sidecars.test_missing_sidecar_is_logged_once_and_a_restarted_one_continues_the_term,
    ),
    "interrupted run counts as a success": Fault(
        "node/src/jobs.js",
        "aborted ? reason !== late : why && job.signal?.aborted",
        "false",
        jobs.test_run_is_taken_over_after_its_grace_and_after_a_kill,
    ),
    "leader names a caller that steps down": Fault(
        "node/src/terms.js",
        "const { name } = await",
        "const { leader: name } = await",
        leaders.test_leader_is_named_but_never_a_caller_that_is_stepping_down,
    ),
    "refusal is repeated": Fault(
        "node/src/sidecar.js",
        "error.status < 500",
        "error.status < 400",
        lambda lab: bad_input.test_refusal_ends_the_call_with_the_sentence_of_the_sidecar(lab, *bad_input.CASES[0]),
    ),
}


def test_each_fault_applies_to_its_library() -> None:
    assert [
        name for name, one in FAULTS.items() if (ROOT / "clients" / one.file).read_text().count(one.right) != 1
    ] == []


@pytest.mark.parametrize("name", first_in_ci(FAULTS))
def test_scenario_fails_with_its_fault(name: str, sidecars: Sidecars, tmp_path: Path) -> None:
    fault = FAULTS[name]
    language, _, file = fault.file.partition("/")
    library, program = tmp_path / "library", tmp_path / "program"
    shutil.copytree(ROOT / "clients" / language, library, ignore=shutil.ignore_patterns("node_modules", "target"))
    (library / file).write_text((library / file).read_text().replace(fault.right, fault.wrong))
    program.mkdir()
    command = build_driver(language, program, library)
    with ExitStack() as stack:
        lab = Lab(command, sidecars, stack, patience_s=PATIENCE_S)
        assert lab.start("", "hash", keys=[""], count=1).result()["value"] == [0], "the library must still load"
        with pytest.raises((AssertionError, TimeoutError)) as failure:
            fault.scenario(lab)
    print(failure.value)
