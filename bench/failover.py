"""Measures each failover time of the manual on the test cluster, and fails if a median exceeds its bound.

    make bench-failover

Nothing else may run on the cluster or the machine. The chart, the lease and the sidecars have their default settings.
A trial ends when the next leader begins its first job. Overlap and terms are checked as in the scenarios.
"""

import argparse
import contextlib
import json
import os
import statistics
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from e2e.harness import kube
from e2e.harness.members import spread_members
from e2e.harness.recovery import wait_recovered
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import COMMAND, WITH_LOCK, Job, Work

RESULTS = kube.ROOT / "build" / "failover.json"

# The words of docs/failures.md and of the table for a shutdown in docs/sidecar.md, as numbers. "Within" is exact.
# "About" allows what rounds to that number of seconds. "When the lease has expired" allows 0.1 s for the election.
AT_EXPIRY_S = 3.1
ABOUT_3_S = 3.5
ABOUT_6_S = 6.5
WITHIN_HALF_S = 0.5

DURATION = "3s"
"""The default of a LeaderLease."""
RENEWAL_MS = 500
"""The time between two renewals. The trials of a case are spread over it, because the time to expiry depends on it."""
LEADS_MS = 1_500
"""How long a leader works before it fails. The sidecar has seen its port or its lock by then."""
POLL_S = 0.005
"""How often a standby reads the sidecar's file. Half of this is part of each result."""
TRIALS = 5
HOST_TRIALS = 3
"""A host that lost power needs half a minute to return."""
CRASH_LOOP = ["sh", "-c", 'test ! -e "$JOURNAL/$POD_UID.work" && exec "$@"', "sh", *COMMAND]
"""An application that exits at once when it is restarted. One that recovered would need no failover."""

Failure = Callable[[Work, Job], tuple[float, Job]]
"""Ends the leadership of a job's pod, and returns the time of the failure and the next leader's first job."""


def host_of(work: Work, job: Job) -> str:
    return str(kube.get("pod", job.pod, "-n", work.space)["spec"]["nodeName"])


def power_is_lost(work: Work, job: Job) -> tuple[float, Job]:
    """Count from the old leader's last sign of work."""
    host = host_of(work, job)
    with kube.broken(("node", "kill", host), ("node", "start", host)):
        after = work.next_job(after=job)
    kube.settle()
    return max(one.last_ms for one in work.jobs() if one.uid == job.uid), after


def cable_is_cut(work: Work, job: Job) -> tuple[float, Job]:
    """Count from the end of the driver's command, whose last step cuts the cable."""
    host = host_of(work, job)
    with kube.broken(("node", "partition", host), ("node", "heal", host)):
        cut_ms = boottime_ms()
        after = work.next_job(after=job)
    kube.settle()
    return cut_ms, after


def application_crashes(work: Work, job: Job) -> tuple[float, Job]:
    """Count from the SIGKILL."""
    return work.kill(job), work.next_job(after=job)


def pod_is_deleted(work: Work, job: Job) -> tuple[float, Job]:
    """Count from the moment at which the application has ended its work after SIGTERM."""
    work.kubectl("delete", "pod", job.pod, "--wait=false")
    after = work.next_job(after=job)
    ended = work.folder / f"{job.uid}.ended"
    return float(kube.until("the application has ended", lambda: ended.exists() and ended.read_text())), after


def pod_is_deleted_by_force(work: Work, job: Job) -> tuple[float, Job]:
    """Count from the start of the command."""
    began_ms = boottime_ms()
    work.kubectl("delete", "pod", job.pod, "--force", "--grace-period=0", "--wait=false")
    return began_ms, work.next_job(after=job)


@contextlib.contextmanager
def api_server_stopped() -> Iterator[None]:
    with kube.broken(("api", "stop"), ("api", "start")):
        yield
    wait_recovered()


@dataclass(frozen=True)
class Case:
    """One time in the manual's table.

    Attributes:
        bound_s: None if the manual gives no time.
        template: The arguments of ``Work.template``. By default, the application has a probe with a port.
        during: The state of the cluster during the trials.
    """

    name: str
    bound_s: float | None
    failure: Failure
    template: Mapping[str, Any] = field(default_factory=dict)
    during: Callable[[], AbstractContextManager[None]] = contextlib.nullcontext


CASES = (
    Case("host dies", AT_EXPIRY_S, power_is_lost),
    Case("host is cut off", AT_EXPIRY_S, cable_is_cut),
    Case("crash with a probe", ABOUT_3_S, application_crashes),
    Case("crash with the lock file", WITHIN_HALF_S, application_crashes, {"command": WITH_LOCK}),
    Case("crash with neither", None, application_crashes, {"command": CRASH_LOOP, "readinessProbe": None}),
    Case("shutdown with a release", WITHIN_HALF_S, pod_is_deleted, {"env": {"RELEASES": 1}}),
    Case("shutdown with the lock file", WITHIN_HALF_S, pod_is_deleted, {"command": WITH_LOCK}),
    Case("shutdown with drain", WITHIN_HALF_S, pod_is_deleted, {"annotations": {"drain": "tcp:8080"}}),
    Case("shutdown with none of these", ABOUT_3_S, pod_is_deleted),
    Case("kubectl delete --force", ABOUT_6_S, pod_is_deleted_by_force),
    Case("crash with a probe, no API server", ABOUT_3_S, application_crashes, during=api_server_stopped),
)


@contextlib.contextmanager
def candidates(case: Case, count: int) -> Iterator[Work]:
    """Run pods on all hosts in turn. No controller replaces them, because starting a pod would disturb the trial."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        pods: list[str] = []
        # The pods write to the folder, and would disturb the next case.
        stack.callback(kube.until, "the pods have ended", lambda: not any(map(kube.processes_of, pods)), poll_s=0.5)
        space = stack.enter_context(kube.namespace(f"failover-{boottime_ms():.0f}"))
        work, hosts = Work(space, Path(folder)), kube.nodes()
        work.declare(DURATION)
        template = work.template(**{**case.template, "env": {"POLL_S": POLL_S, **case.template.get("env", {})}})
        kube.apply(
            *(
                work.pod(f"app-{i}", {**template, "spec": {**template["spec"], "nodeName": hosts[i % len(hosts)]}})
                for i in range(count)
            )
        )
        pods += [pod["metadata"]["uid"] for pod in work.pods()]
        work.wait_ready(count)
        kube.until("a ready pod leads", lambda: kube.says_ready(work.status()))
        yield work
        work.check()


def trial(case: Case, work: Work, share: float) -> float:
    """Let the leader fail, later by ``share`` of a renewal interval, and return the seconds until the next works."""
    job = work.next_job(since_ms=boottime_ms() + LEADS_MS + share * RENEWAL_MS)
    failed_ms, after = case.failure(work, job)
    assert after.uid != job.uid, f"{job.pod} was elected again"
    return (after.began_ms - failed_ms) / 1000


def measure(case: Case) -> list[float]:
    """Return the seconds that each trial took."""
    if case.failure is not power_is_lost:
        with candidates(case, TRIALS + 1) as work, case.during():
            return [trial(case, work, number / TRIALS) for number in range(TRIALS)]
    seconds = []
    for number in range(HOST_TRIALS):  # a host takes all its candidates with it, so each trial needs new ones
        with candidates(case, 2) as work:
            seconds.append(trial(case, work, number / HOST_TRIALS))
    return seconds


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("word", nargs="?", default="", help="measure only the cases with this word in their name")
    word = parser.parse_args().word
    cases = [case for case in CASES if word in case.name]
    if not cases:
        parser.error(f"no case has {word!r} in its name")
    if problem := kube.missing() or kube.refusal():
        raise SystemExit(problem)
    kube.install()
    kube.settle()
    spread_members()

    results = []
    RESULTS.parent.mkdir(exist_ok=True)
    print(f"{'Seconds until the next leader':34} {'median':>7} {'lowest':>7} {'highest':>7} {'bound':>7}", flush=True)
    for case in cases:
        seconds = [round(one, 3) for one in measure(case)]
        median = statistics.median(seconds)
        is_met = case.bound_s is None or median <= case.bound_s
        figures = {"median_s": median, "bound_s": case.bound_s, "is_met": is_met, "trials_s": seconds}
        results.append({"case": case.name, **figures, "load": round(os.getloadavg()[0], 1)})
        RESULTS.write_text(json.dumps(results, indent=2) + "\n")
        row = f"{case.name:34} {median:7.3f} {min(seconds):7.3f} {max(seconds):7.3f} {case.bound_s or 'none':>7}"
        print(row if is_met else f"{row}  EXCEEDED", flush=True)
    return 0 if all(one["is_met"] for one in results) else 1


if __name__ == "__main__":
    raise SystemExit(main())
