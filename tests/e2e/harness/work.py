"""Evaluates a scenario as users would: from the application's work log and from requests."""

import contextlib
import json
import os
import re
import signal
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from e2e.harness import kube
from e2e.harness.reigns import Reign, boottime_ms, check_reigns, new_lines
from leaderlease.client.core.campaign import LATE

IMAGE = {"image": f"{kube.IMAGES['agent']}:{kube.TAG}", "imagePullPolicy": "Never"}
COMMAND = ["python3", "-u", "/app/app.py"]
WITH_LOCK = ["flock", "-s", "-F", "$(LEADERLEASE_LOCK_FILE)", *COMMAND]
PROBE = {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 1}
SERVICE = {"name": "app-leader", "ports": [{"name": "http", "port": 80, "targetPort": 8080}]}
STEADY_REQUESTS = 30
"""The number of consecutive successful requests after which the Service counts as stable."""
Json = dict[str, Any]


def _shared(folder: Path) -> Json:
    """Make a folder that pods can write to, and return its volume."""
    folder.mkdir(exist_ok=True)
    folder.chmod(0o777)
    return {"name": "journal", "hostPath": {"path": str(folder), "type": "Directory"}}


@dataclass(frozen=True, slots=True)
class Job:
    """One piece of work. Times are CLOCK_BOOTTIME; ``ended_ms`` is 0 while it runs, or if its process was killed."""

    pod: str
    uid: str
    term: int
    began_ms: float
    ended_ms: float = 0.0
    worked_ms: float = 0.0
    led_to_the_end: bool = False

    @property
    def last_ms(self) -> float:
        """When the job last showed that it was running."""
        return max(self.began_ms, self.worked_ms, self.ended_ms)


class Work:
    """A test application that consists of the lease ``app`` and pods that run ``programs/worker.py``."""

    def __init__(self, space: str, folder: Path) -> None:
        self.space = space
        self.folder = folder
        self._volume = _shared(folder)
        self._jobs: dict[tuple[str, float], Job] = {}
        self._read: dict[Path, int] = {}
        self._may_be_lost: set[int] = set()

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl in the namespace."""
        return kube.kubectl("-n", self.space, *arguments)

    def body(self, api_version: str, kind: str, name: str = "app", **fields: Any) -> Json:
        """Return the manifest of an object in the scenario's namespace."""
        return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": self.space}, **fields}

    def declare(self, duration: str = f"{kube.DURATION_S:g}s", **spec: Any) -> None:
        """Apply the manifests for the LeaderLease and the worker program."""
        spec = {"leaseDuration": duration, "candidates": {"podSelector": {"matchLabels": {"app": "app"}}}, **spec}
        kube.apply(
            self.body("v1", "ServiceAccount"),
            self.body("v1", "ConfigMap", data={"app.py": (kube.PROGRAMS / "worker.py").read_text()}),
            self.body("leaderlease.dev/v1alpha1", "LeaderLease", spec=spec),
        )

    def template(
        self, env: Mapping[str, object] | None = None, annotations: Mapping[str, str] | None = None, **container: Any
    ) -> Json:
        """Return a pod template for the worker application.

        The keys of ``annotations`` are prefixed with ``leaderlease.dev/``. Keyword arguments override container fields.
        """
        fields = {"POD_NAME": "metadata.name", "POD_UID": "metadata.uid"}
        variables = [
            *({"name": key, "value": str(value)} for key, value in {"JOURNAL": "/journal", **(env or {})}.items()),
            *({"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in fields.items()),
        ]
        mounts = [{"name": "app", "mountPath": "/app"}, {"name": "journal", "mountPath": "/journal"}]
        app = {"name": "app", **IMAGE, "command": COMMAND, "env": variables, "volumeMounts": mounts}
        return {
            "metadata": {
                "labels": {"app": "app", "leaderlease.dev/inject": "app"},
                "annotations": {f"leaderlease.dev/{key}": value for key, value in (annotations or {}).items()},
            },
            "spec": {
                "serviceAccountName": "app",
                "containers": [{**app, "readinessProbe": PROBE, **container}],
                "volumes": [{"name": "app", "configMap": {"name": "app"}}, self._volume],
            },
        }

    def pod(self, name: str, template: Json) -> Json:
        """Return a single pod."""
        body = self.body("v1", "Pod", name, spec=template["spec"])
        body["metadata"] |= template["metadata"]
        return body

    def apply(self, template: Json, replicas: int = 2, kind: str = "Deployment", **spec: Any) -> None:
        """Apply a Deployment or a StatefulSet."""
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "app"}}, "template": template, **spec}
        kube.apply(self.body("apps/v1", kind, spec=spec))

    def start(self, template: Json, replicas: int = 2, kind: str = "Deployment", **spec: Any) -> Job:
        """Deploy the application, wait until all pods are ready, and return the next job that the leader starts."""
        self.apply(template, replicas, kind, **spec)
        self.wait_ready(replicas)
        return self.next_job()

    def pods(self) -> list[Json]:
        """Return the application's pods, including terminating ones."""
        return list(kube.get("pods", "-n", self.space, "-l", "app=app") or ())

    def evict(self, pod: str) -> None:
        """Evict a pod, and return without waiting for its end."""
        path = f"/api/v1/namespaces/{self.space}/pods/{pod}/eviction"
        kube.kubectl("create", "--raw", path, "-f", "-", stdin=json.dumps(self.body("policy/v1", "Eviction", pod)))

    def wait_ready(self, replicas: int) -> None:
        """Wait until there are exactly ``replicas`` pods, and all are ready."""

        def are_ready() -> bool:
            found = [
                kube.says_ready(pod["status"]) and "deletionTimestamp" not in pod["metadata"] for pod in self.pods()
            ]
            return found == [True] * replicas

        kube.until(f"{replicas} pods are ready", are_ready, poll_s=0.5)

    def status(self) -> Json:
        """Return the status of the LeaderLease."""
        return dict(kube.get("ll", "app", "-n", self.space).get("status") or {})

    def jobs(self) -> list[Job]:
        """Return all jobs, sorted by start time."""
        for _, line in new_lines(self.folder, self._read, "*.work"):
            job = Job(**json.loads(line))
            self._jobs[job.uid, job.began_ms] = job
        return sorted(self._jobs.values(), key=lambda job: job.began_ms)

    def next_job(self, *, after: Job | None = None, since_ms: float = 0.0) -> Job:
        """Wait for the first job whose term is higher than that of the job ``after``, and return it.

        If ``after`` is None, wait for the first job that starts after ``since_ms``, which defaults to the current time.
        """
        term, since_ms = (after.term, 0.0) if after is not None else (0, since_ms or boottime_ms())
        return kube.until(
            "a job begins", lambda: next((j for j in self.jobs() if j.term > term and j.began_ms > since_ms), None)
        )  # type: ignore[return-value]

    def kill(self, job: Job) -> float:
        """Send SIGKILL to the application that runs a job, but not to its sidecar, and return the time."""
        return self.send(job.uid, COMMAND[-1], signal.SIGKILL)

    def send(self, uid: str, word: str, number: int) -> float:
        """Signal the processes of a pod that have ``word`` as an argument, and return the time."""
        pids = []
        for pid in kube.processes_of(uid):
            with contextlib.suppress(OSError):
                if word.encode() in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                    pids.append(pid)
        assert pids, f"no process of pod {uid} has the argument {word}"
        sent_ms = boottime_ms()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        return sent_ms

    def reigns(self) -> list[Reign]:
        """Return a reign for each job. It ends when the job last showed that it was running."""
        return [
            Reign(f"{self.space}/app", job.pod, job.uid, job.term, job.began_ms, job.last_ms) for job in self.jobs()
        ]

    def check(self) -> None:
        """Check that work was done, by one pod at a time, and that terms never decreased."""
        check_reigns(self.reigns)

    def may_lose(self, job: Job) -> None:
        """Allow the leader that runs ``job`` to lose its lease to the fault that follows."""
        self._may_be_lost.add(job.term)

    def check_losses(self, sidecars: str) -> None:
        """Check in the log of the sidecars that no leader lost its lease unless ``may_lose`` allowed that."""
        assert "elected, term" in sidecars, "the log of the sidecars shows no leader, so there is nothing to check"
        lost = {int(term) for term in re.findall(rf"term (\d+) was lost: {LATE}", sidecars)} - self._may_be_lost
        assert not lost, f"the terms {sorted(lost)} were lost:\n{sidecars}"


class Caller:
    """A pod that sends 20 requests a second, each on a new connection, without retries. Only 200 is a success."""

    def __init__(self, space: str, folder: Path, service: str = "app-leader:80", *, pod: str = "caller") -> None:
        self._folder = folder
        name, _, port = service.partition(":")
        variables = {"SERVICE": f"{name}.{space}.svc.cluster.local.:{port}", "JOURNAL": "/journal"}
        container = {
            "name": "caller",
            **IMAGE,
            "command": ["python3", "-u", "-c", (kube.PROGRAMS / "requests.py").read_text()],
            "env": [{"name": key, "value": str(value)} for key, value in variables.items()],
            "resources": {"requests": {"cpu": "100m"}},
            "volumeMounts": [{"name": "journal", "mountPath": "/journal"}],
        }
        metadata = {"name": pod, "namespace": space, "labels": {"app": "caller"}}
        spec = {"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": [_shared(folder)]}
        # If the name is looked up too early, DNS caches the negative result.
        kube.until(f"Service {name} exists", lambda: kube.get("service", name, "-n", space))
        kube.until("pods can be created", lambda: kube.get("serviceaccount", "default", "-n", space))
        kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        self.wait_steady()

    def answers(self, since_ms: float) -> list[str]:
        """Return the response bodies in request order, with an empty string for each failure."""
        return [who for at_ms, who in self._requests() if at_ms > since_ms]

    def _requests(self) -> list[tuple[float, str]]:
        lines = (json.loads(line) for _, line in new_lines(self._folder, {}, "requests.jsonl"))
        return sorted((one["at"], one["who"]) for one in lines)

    def pause_s(self, old: str, new: str) -> float:
        """Wait until the pod ``new`` answers, and return the seconds since the last request that ``old`` answered."""
        kube.until(f"{new} answers", lambda: new in self.answers(0), poll_s=0.5)
        requests = self._requests()
        first_ms = min(at_ms for at_ms, who in requests if who == new)
        return (first_ms - max(at_ms for at_ms, who in requests if who == old)) / 1000

    def wait_steady(self) -> str:
        """Wait until ``STEADY_REQUESTS`` new requests succeed in a row, and return the last response body."""
        now_ms = boottime_ms()

        def last() -> str:
            latest = self.answers(now_ms)[-STEADY_REQUESTS:]
            return latest[-1] if len(latest) == STEADY_REQUESTS and all(latest) else ""

        return kube.until("the Service answers steadily", last, poll_s=0.25)

    def failed(self, since_ms: float) -> int:
        """Wait until the Service is stable, and return the number of failed requests since ``since_ms``."""
        self.wait_steady()
        return self.answers(since_ms).count("")


def example(name: str, space: str) -> list[Json]:
    """Load the Kubernetes objects from a file in examples/, for use in the namespace ``space``."""
    bodies = list(yaml.safe_load_all((kube.ROOT / "examples" / name).read_text()))
    for body in bodies:
        body["metadata"]["namespace"] = space
    return bodies
