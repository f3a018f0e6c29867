"""Measures how long users wait for injection and for the operator, on the test cluster.

    make bench-waits

Nothing else may run on the cluster or the machine. The chart and the lease have their default settings. Each other
checkout supplies only the operator, which also injects the pods.
"""

import argparse
import contextlib
import itertools
import random
import statistics
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from checkouts import add_checkouts

from e2e.harness import kube
from e2e.harness.host_loss import ServedLease
from e2e.harness.members import spread_members
from e2e.harness.reigns import boottime_ms
from e2e.harness.work import IMAGE, Json, Work

STARTS = 15
KUBELET_PERIOD_MS = 1_000
"""The kubelet looks for started containers once in this time. Each trial begins at a random point of it."""
HOST_TRIALS = 2
"""For each fault. A host needs half a minute to return."""
FAULTS = (("kill", "start"), ("partition", "heal"))

Result = tuple[str, float]
"""What was measured, and the seconds of one trial."""


@contextlib.contextmanager
def workplace() -> Iterator[Work]:
    with tempfile.TemporaryDirectory() as folder, kube.namespace(f"waits-{boottime_ms():.0f}") as space:
        yield Work(space, Path(folder))
        kube.kubectl("delete", "pods", "--all", "-n", space, "--grace-period=1")


def templates(work: Work) -> dict[str, Json]:
    """Return pods whose application writes the time at which it starts."""
    command = ["sh", "-c", 'cat /proc/uptime > "$JOURNAL/$POD_NAME"; exec sleep infinity']
    injected = work.template(command=command, readinessProbe=None)
    plain = {"metadata": {}, "spec": injected["spec"]}
    idle = {"name": "idle", **IMAGE, "command": ["sleep", "infinity"], "restartPolicy": "Always"}
    with_idle = {"metadata": {}, "spec": {**plain["spec"], "initContainers": [idle]}}
    return {"plain pod": plain, "with a sidecar that only sleeps": with_idle, "injected": injected}


def start_pod(work: Work, name: str, template: Json) -> tuple[float, float]:
    """Return the seconds from the creation of a pod until its application starts, and until the pod is ready."""
    kube.apply(work.pod(name, template))
    created_s = boottime_ms() / 1000
    work.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=60s")
    ready_s = boottime_ms() / 1000
    started_s = float((work.folder / name).read_text().split()[0])
    work.kubectl("delete", "pod", name, "--force", "--grace-period=0")
    return started_s - created_s, ready_s - created_s


def start() -> Iterator[Result]:
    with workplace() as work:
        work.declare("3s")
        for trial, (number, (case, template)) in itertools.product(range(STARTS), enumerate(templates(work).items())):
            # The last pod gets at least one period to end.
            kube.sleep_until(boottime_ms() + random.uniform(1, 2) * KUBELET_PERIOD_MS)
            started_s, ready_s = start_pod(work, f"pod-{trial}-{number}", template)
            yield f"The application starts, {case}", started_s
            yield f"The pod is ready, {case}", ready_s


def traffic() -> Iterator[Result]:
    for _, (fault, undo) in itertools.product(range(HOST_TRIALS), FAULTS):
        with workplace() as work:
            served = ServedLease(work)
            with kube.broken(("node", fault, served.host), ("node", undo, served.host)):
                for service, seconds in served.unanswered_s().items():
                    yield f"No answer, {service}", seconds
            kube.settle()
            work.check()


PARTS = {part.__name__: part for part in (start, traffic)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--part", action="append", choices=PARTS, help="by default, all")
    add_checkouts(parser)
    arguments = parser.parse_args()
    if problem := kube.missing() or kube.refusal():
        raise SystemExit(problem)
    tags = {str(folder): f"beside-{number}" for number, folder in enumerate(arguments.beside)}
    for folder, tag in tags.items():
        kube.fault("build", folder, f"{kube.IMAGES['operator']}:{tag}", "--target", "operator")
    kube.install()
    kube.settle()
    spread_members()

    print(f"{'Seconds':60} {'median':>7} {'lowest':>7} {'highest':>7}", flush=True)
    for checkout, tag in (tags | {"this checkout": kube.TAG}).items():
        kube.upgrade(f"--set=images.operator.tag={tag}")
        kube.settle()
        print(checkout, flush=True)
        for part in arguments.part or PARTS:
            trials = defaultdict(list)
            for case, seconds in PARTS[part]():
                trials[case].append(seconds)
            for case, seconds in sorted(trials.items()):
                figures = " ".join(f"{pick(seconds):7.2f}" for pick in (statistics.median, min, max))
                print(f"  {case:58} {figures}", flush=True)


if __name__ == "__main__":
    main()
