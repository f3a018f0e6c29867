"""Pods without a sidecar that run scheduled jobs in the set of docs/schedulers.md, and the log of those jobs."""

import json
from collections.abc import Mapping
from typing import Any

import yaml

from e2e.harness import kube
from e2e.harness.reigns import new_lines
from e2e.harness.work import Json, Work
from support.manual import block

REPLICAS = 3
SET, POD = yaml.safe_load_all(block("schedulers.md", "yaml", "kind: LeaderLease"))


class JobPods(Work):
    """A Deployment of a program that logs with ``programs/job_log.py``."""

    def deploy(self, program: str, env: Mapping[str, object], **spec: Any) -> dict[str, Json]:
        """Declare the set, start the pods with these fields in their spec, and return them by their UIDs."""
        files = {"app.py": program, "job_log.py": "job_log.py"}
        kube.apply(
            self.body("v1", "ServiceAccount"),
            self.body("v1", "ConfigMap", data={key: (kube.PROGRAMS / name).read_text() for key, name in files.items()}),
            self.body("leaderlease.dev/v1alpha1", "LeaderLease", "jobs", spec=SET["spec"]),
        )
        template = self.template(env, readinessProbe=None)
        for key in ("labels", "annotations"):
            template["metadata"][key] |= POD["metadata"][key]
        template["spec"] |= spec
        (container,) = template["spec"]["containers"]
        container["env"] = [one for one in container["env"] if "value" in one]  # Injection sets the POD_ variables.
        self.apply(template, REPLICAS)
        self.wait_ready(REPLICAS)
        pods = self.by_uid()
        assert not any(pod["spec"].get("initContainers") or pod["spec"]["containers"][1:] for pod in pods.values())
        return pods

    def by_uid(self) -> dict[str, Json]:
        """Return the pods, including terminating ones."""
        return {pod["metadata"]["uid"]: pod for pod in self.pods()}

    def logged(self, event: str, **fields: object) -> list[Json]:
        """Return the lines about an event that have these fields, in the order of their times."""
        lines = (json.loads(line) for _, line in new_lines(self.folder, {}))
        wanted = {"event": event, **fields}
        return sorted((line for line in lines if wanted.items() <= line.items()), key=lambda line: line["at_s"])

    def hold(self) -> None:
        """Make runs log ``held``, and wait until ``let_finish``."""
        (self.folder / "hold").touch()

    def let_finish(self) -> None:
        """Undo ``hold``."""
        (self.folder / "hold").unlink()

    def roll_out(self, *, held: Json) -> None:
        """Replace all pods. The run that has logged ``held`` may finish only when its pod has got SIGTERM."""
        old = self.by_uid().keys()
        self.kubectl("rollout", "restart", "deployment/app")
        kube.until("the pod of the run gets SIGTERM", lambda: self.logged("sigterm", uid=held["uid"]))
        self.let_finish()
        kube.until("the old pods are gone", lambda: old.isdisjoint(self.by_uid()), poll_s=0.5)
