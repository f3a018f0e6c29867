"""Measures what a singleton gains and costs, on the test cluster.

    make bench-singleton

Nothing else may run on the cluster or the machine. The chart and the lease have their default settings. The program is
a static server that starts in milliseconds, and the hosts already have all images.
"""

import argparse
import contextlib
import itertools
import json
import os
import signal
import statistics
from collections.abc import Callable, Iterator, Sequence

from e2e.harness import kube
from e2e.harness.members import spread_members
from e2e.harness.reigns import boottime_ms
from e2e.harness.runs import Run
from e2e.harness.singletons import POLL_S, Singletons, watched, without_wrapper
from e2e.harness.work import Json

RESULTS = kube.ROOT / "build" / "singleton.json"
TRIALS = 3
STARTS = 5
PROBES = 20
DEAD_HOST_WAIT_S = 60
"""How long the StatefulSet gets. Kubernetes does not replace its pod until somebody confirms that the host is off."""
SINGLETON, STATEFUL = "singleton", "stateful"
HANDLERS = {
    "httpGet": {"httpGet": {"path": "/healthz", "port": "http"}},
    "tcpSocket": {"tcpSocket": {"port": "http"}},
    "exec": {"exec": {"command": ["/ledger", "get", "/healthz"]}},
}
TIMED = """
import json, pathlib, subprocess, sys, time
began = time.monotonic()
subprocess.run(sys.argv[2:], check=True)
seconds = time.monotonic() - began
files = [path for path in pathlib.Path(sys.argv[1]).rglob("*") if path.is_file()]
print(json.dumps([seconds, sum(path.lstat().st_size for path in files) / 2**20]))
"""
"""Runs the command of the init container, and prints its seconds and the MiB in its folder."""

Row = tuple[str, Sequence[float] | str]
"""What was measured, and the result of each trial, or a text in their place."""


@contextlib.contextmanager
def namespace() -> Iterator[Singletons]:
    with kube.namespace(f"singleton-{boottime_ms():.0f}") as space, watched(space) as made:
        kube.until("pods can be created", lambda: kube.get("serviceaccount", "default", "-n", space))
        yield made
    kube.forget([space])


def declare(made: Singletons, name: str) -> None:
    lease = made.lease(name)
    del lease["spec"]["leaseDuration"]
    kube.apply(lease)
    made.kubectl("wait", f"leaderlease/{name}", "--for=jsonpath={.status.observedGeneration}=1", "--timeout=60s")


def pod(made: Singletons, name: str, template: Json) -> Json:
    body = made.body("v1", "Pod", name, spec=template["spec"])
    body["metadata"] |= template["metadata"]
    return body


def first_ready(made: Singletons, name: str) -> Run:
    return kube.until(f"{name} listens", lambda: [run for run in made.runs.of(name) if run.ready_ms])[0]


# --- the time without a worker ---


def at_rest(made: Singletons) -> list[Run]:
    """Wait until both workloads are ready, and return their runs."""
    made.kubectl("rollout", "status", "deployment,statefulset", "--timeout=120s")
    return [*made.settled(SINGLETON), made.runs.of(STATEFUL)[-1]]


def idle_s(made: Singletons, first: Run) -> float:
    """Return the seconds since the run ``first`` in which no process listened, over all handovers."""
    runs = [run for run in made.runs.of(first.name) if run.since_ms >= first.since_ms and run.ready_ms]
    return sum(after.ready_ms - before.until_ms for before, after in itertools.pairwise(runs)) / 1000


def crash(made: Singletons, run: Run) -> None:
    os.kill(run.pid, signal.SIGKILL)
    made.successors([run])
    kube.until("the container has restarted", lambda: made.restarts(run.name), poll_s=POLL_S)


def rollout(made: Singletons, run: Run) -> None:
    made.kubectl("rollout", "restart", f"{'deployment' if run.name == SINGLETON else 'statefulset'}/{run.name}")
    made.successors([run])


def dead_host(made: Singletons, is_patient: bool) -> tuple[float, float | None]:
    """Kill the host of both programs, and return their idle seconds. None means that no other process started."""
    leader, stateful = at_rest(made)
    hosts = {one["metadata"]["uid"]: one["spec"]["nodeName"] for one in made.pods(SINGLETON, STATEFUL)}
    host = hosts[stateful.uid]
    if hosts[leader.uid] != host:
        made.transfer(leader)
        made.successors([leader])
        leader, _ = at_rest(made)
    with kube.broken(("node", "kill", host), ("node", "start", host)):
        made.successors([leader])
        if is_patient:
            kube.sleep_until(stateful.until_ms + DEAD_HOST_WAIT_S * 1000)
        seconds = idle_s(made, leader), idle_s(made, stateful) or None
    kube.until("the host has restarted its container", lambda: made.restarts(SINGLETON), poll_s=POLL_S)
    kube.settle()
    return seconds


def deploy_both(made: Singletons) -> None:
    declare(made, SINGLETON)
    plain = without_wrapper(made.template(STATEFUL))
    kube.apply(made.workload(SINGLETON), made.workload(STATEFUL, plain, "StatefulSet", replicas=1))


def handovers() -> Iterator[Row]:
    """Each crash is the first of its pod, because the kubelet delays later restarts by 10 s and more."""
    seconds: dict[str, list[float]] = {}
    with namespace() as made:
        deploy_both(made)
        for _, event, index in itertools.product(range(TRIALS), (crash, rollout), range(2)):
            run = at_rest(made)[index]
            event(made, run)
            at_rest(made)
            seconds.setdefault(f"No worker after a {event.__name__}, {run.name}, s", []).append(idle_s(made, run))
    yield from seconds.items()


def hosts() -> Iterator[Row]:
    """Only the first trial waits for the StatefulSet."""
    results = []
    for trial in range(TRIALS):
        with namespace() as made:
            deploy_both(made)
            results.append(dead_host(made, is_patient=trial == 0))
    yield f"No worker after a dead host, {SINGLETON}, s", [seconds for seconds, _ in results]
    _, stateful_s = results[0]
    yield f"No worker after a dead host, {STATEFUL}, s", [stateful_s] if stateful_s else f"more than {DEAD_HOST_WAIT_S}"


# --- the costs ---


def start_s(made: Singletons, name: str, template: Json) -> float:
    """Return the seconds from the creation of a pod until its program listens."""
    kube.apply(pod(made, f"{name}-0", template))
    created_ms = boottime_ms()
    return (first_ready(made, name).ready_ms - created_ms) / 1000


def copy_alone(made: Singletons, injected: Json, number: int) -> list[float]:
    """Run the init container of a pod in a pod of its own, and return the seconds and the MiB of its copy."""
    (init,) = injected["spec"]["initContainers"]
    (mount,) = (one for one in init["volumeMounts"] if not one.get("readOnly"))
    volume = next(one for one in injected["spec"]["volumes"] if one["name"] == mount["name"])
    timed = {**init, "command": ["python3", "-c", TIMED, mount["mountPath"], *init["command"]], "volumeMounts": [mount]}
    name = f"copy-{number}"
    kube.apply(
        made.body("v1", "Pod", name, spec={"restartPolicy": "Never", "containers": [timed], "volumes": [volume]})
    )
    made.kubectl("wait", f"pod/{name}", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
    return json.loads(made.kubectl("logs", name).splitlines()[-1])


def start() -> Iterator[Row]:
    """The start of a singleton includes the copy, a second container, the wrapper's own start and the election."""
    plain, wrapped, copies = [], [], []
    with namespace() as made:
        for number in range(STARTS):
            name = f"wrapped{number}"
            declare(made, name)
            plain.append(start_s(made, f"plain{number}", without_wrapper(made.template(f"plain{number}"))))
            wrapped.append(start_s(made, name, made.template(name)))
            (injected,) = made.pods(name)
            made.kubectl("delete", "pods", "--all")
            copies.append(copy_alone(made, injected, number))
    yield "Start of a plain pod, s", plain
    yield "Start of a singleton, s", wrapped
    yield "The copy alone, s", [seconds for seconds, _ in copies]
    yield "The copy, MiB", [size for _, size in copies]


def cpu_ms(made: Singletons, name: str, command: Sequence[str]) -> list[float]:
    printed = made.kubectl("exec", name, "-c", "app", "--", "/ledger", "time", str(PROBES), *command)
    return [float(line) for line in printed.split()]


def probes() -> Iterator[Row]:
    """The CPU time is that of the probe's processes, without what the runtime needs to start them."""
    with namespace() as made:
        for kind, handler in HANDLERS.items():
            name = kind.lower()
            declare(made, name)
            template = made.template(name, readinessProbe={**handler, "periodSeconds": 3})
            kube.apply(made.workload(name, template))
            (run,) = made.settled(name)
            pods = {one["metadata"]["name"]: one for one in made.pods(name)}
            command = pods.pop(run.pod)["spec"]["containers"][0]["readinessProbe"]["exec"]["command"]
            yield f"CPU time of a probe, {kind}, ms", cpu_ms(made, run.pod, command)
            if kind == "exec":
                yield "  of which its own command, ms", cpu_ms(made, run.pod, handler["exec"]["command"])
                yield "CPU time of a probe, standby, ms", cpu_ms(made, next(iter(pods)), command)
            made.kubectl("delete", "deployment", name, "--cascade=foreground")


PARTS: dict[str, Callable[[], Iterator[Row]]] = {part.__name__: part for part in (start, probes, handovers, hosts)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("parts", nargs="*", choices=PARTS, help="default: all")
    parts = parser.parse_args().parts or PARTS
    if problem := kube.missing() or kube.refusal():
        raise SystemExit(problem)
    kube.fault("samples")
    kube.install()
    kube.settle()
    spread_members()

    results = []
    RESULTS.parent.mkdir(exist_ok=True)
    print(f"{'':44} {'median':>8} {'lowest':>8} {'highest':>8}", flush=True)
    for part in parts:
        for name, trials in PARTS[part]():
            results.append({"case": name, "trials": trials, "load": round(os.getloadavg()[0], 1)})
            RESULTS.write_text(json.dumps(results, indent=2) + "\n")
            if not isinstance(trials, str):
                trials = " ".join(f"{pick(trials):8.3f}" for pick in (statistics.median, min, max))
            print(f"{name:44} {trials}", flush=True)


if __name__ == "__main__":
    main()
