"""The examples of shards and of locks by key. No two pods may ever work on one shard or key."""

import contextlib
import json
import os
import re
import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import kube, plugin
from e2e.harness.pod_logs import Follower, following, process_in
from e2e.harness.reigns import Reign, boottime_ms, check_reigns
from e2e.harness.work import example

SHARDS = 16
WORK = re.compile(r"def work\((\w+), term\):\n")
LOGGED_WORK = r'\g<0>    print(f"work {\1} {term} {now() * 1000}")\n'
ACTION = re.compile(r"^(\S+)/app .* work (\S+) (\d+) ([\d.]+)$", re.MULTILINE)
RECENT_MS = 2_000
POLL_S = 0.5


class Examples:
    """The examples in one namespace. They are changed only so that ``work`` logs each call."""

    def __init__(self, space: str, logs: Follower) -> None:
        self.space = space
        self._logs = logs

    def apply(self, file: str) -> None:
        lease, program, deployment = example(file, self.space)
        program["data"]["app.py"] = WORK.sub(LOGGED_WORK, program["data"]["app.py"])
        kube.apply(lease, program, deployment)

    def kubectl(self, *arguments: str) -> str:
        return kube.kubectl(*arguments, "-n", self.space)

    def pods(self, app: str = "workers") -> dict[str, str]:
        """Return the UID of each pod by its name."""
        found = kube.get("pods", "-n", self.space, "-l", f"app={app}") or []
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in found}

    def log(self, pod: str = "") -> str:
        return self._logs.log(pod, "app")

    def reigns(self) -> list[Reign]:
        """Return the time from the first to the last action of each pod under each term of a part."""
        found: dict[tuple[str, str, str], Reign] = {}
        for pod, part, term, at_ms in ACTION.findall(self.log()):
            first = Reign(part, pod, uid=pod, term=int(term), since_ms=float(at_ms))
            found.setdefault((pod, part, term), first).until_ms = float(at_ms)
        return sorted(found.values(), key=lambda one: one.since_ms)

    def shares(self) -> Counter[str]:
        """Return how many shards each pod works on."""
        since_ms = boottime_ms() - RECENT_MS
        owners = {one.lease: one.pod for one in self.reigns() if one.lease.isdigit() and one.until_ms > since_ms}
        return Counter(owners.values())

    def status(self) -> dict[str, Any]:
        return kube.get("ll", "queues", "-n", self.space).get("status", {})

    def wait_for_condition(self, kind: str, reason: str) -> None:
        path = f'{{.status.conditions[?(@.type=="{kind}")].reason}}'
        self.kubectl("wait", "ll/queues", f"--for=jsonpath={path}={reason}", "--timeout=120s")

    def wait_for_shares(self, *counts: int) -> None:
        """Wait until the existing pods work on these numbers of shards."""

        def is_even() -> bool:
            shares = self.shares()
            return sorted(shares.values()) == sorted(counts) and shares.keys() == self.pods().keys()

        kube.until(f"the pods work on {counts} shards", is_even, poll_s=POLL_S)

    def wait_for_status(self) -> None:
        def is_current() -> bool:
            status = self.status()
            owners = {one["identity"]: one["shards"] for one in status.get("owners", ())}
            return status.get("held") == f"{SHARDS}/{SHARDS}" and owners == self.shares()

        kube.until("the status shows the owners", is_current, poll_s=POLL_S)
        self.kubectl("wait", "ll/queues", "--for=condition=FullyOwned", "--timeout=120s")

    def why(self, name: str) -> tuple[int, str]:
        ran = plugin.run("why", name, "-n", self.space, "-o", "json")
        return ran.code, json.loads(ran.out)["reason"]


@pytest.fixture
def examples(space: str) -> Iterator[Examples]:
    """Apply the example of shards. At teardown, check overlap and terms."""
    with following(space) as logs:
        made = Examples(space, logs)
        made.apply("shards.yaml")
        yield made
    print(*(line for line in logs.log().splitlines() if not ACTION.match(line)), sep="\n")
    check_reigns(made.reigns)


def test_pods_share_shards_evenly_and_take_turns_with_a_lock(examples: Examples) -> None:
    examples.apply("locks.yaml")
    examples.wait_for_shares(5, 5, 6)
    examples.kubectl("scale", "deploy/workers", "--replicas=5")
    examples.wait_for_shares(3, 3, 3, 3, 4)
    examples.wait_for_status()
    assert "I released shard" in examples.log()

    one, other = examples.pods("reporters")
    kube.until("both pods have held the lock", lambda: {one, other} <= {reign.pod for reign in examples.reigns()})
    kube.until("a pod is told who holds the lock", lambda: re.search(rf" 423 .*{other}", examples.log(one)))


@pytest.mark.slow
def test_shards_leave_a_pod_without_a_port_while_its_application_crashes(examples: Examples) -> None:
    old = examples.pods()
    no_probe = [{"op": "remove", "path": "/spec/template/spec/containers/0/readinessProbe"}]
    examples.kubectl("patch", "deploy/workers", "--type=json", "-p", json.dumps(no_probe))
    examples.kubectl("rollout", "status", "deploy/workers", "--timeout=120s")
    kube.until("the old pods are gone", lambda: not old.keys() & examples.pods().keys(), poll_s=POLL_S)
    examples.wait_for_shares(5, 5, 6)
    uid = min(examples.pods().values())

    def crash_and_look() -> bool:
        if (pid := process_in(uid, "/app/app.py")) is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return sorted(examples.shares().values()) == [8, 8]

    kube.until("the other pods work on all shards", crash_and_look, poll_s=POLL_S)
    examples.wait_for_shares(5, 5, 6)


@pytest.mark.slow
def test_five_owners_are_even_after_a_rolling_update_and_a_force_deletion(examples: Examples) -> None:
    examples.kubectl("scale", "deploy/workers", "--replicas=5")
    examples.wait_for_shares(3, 3, 3, 3, 4)
    old, before = examples.pods(), len(examples.reigns())
    examples.kubectl("rollout", "restart", "deploy/workers")
    kube.until("the old pods are gone", lambda: not old.keys() & examples.pods().keys(), poll_s=POLL_S)
    examples.wait_for_shares(3, 3, 3, 3, 4)
    print(f"moves for each shard: {(len(examples.reigns()) - before) / SHARDS:.2f}")

    pod, uid = min(examples.pods().items())
    os.kill(process_in(uid, "/app/app.py"), signal.SIGSTOP)  # so the application releases nothing
    examples.kubectl("delete", "pod", pod, "--force", "--grace-period=0")
    examples.wait_for_shares(3, 3, 3, 3, 4)
    examples.wait_for_status()


@pytest.mark.slow
def test_rollout_stops_while_a_recreated_set_has_another_count(examples: Examples) -> None:
    examples.wait_for_shares(5, 5, 6)
    lease = example("shards.yaml", examples.space)[0]
    examples.kubectl("delete", "ll", "queues")
    kube.apply(lease | {"spec": {"shards": 2 * SHARDS}})
    old = examples.pods()
    examples.kubectl("rollout", "restart", "deploy/workers")
    refusals = ("get", "events", "--field-selector=reason=FailedCreate", "-o=jsonpath={.items[*].message}")
    kube.until("the rollout stops", lambda: f"shards: {SHARDS}" in examples.kubectl(*refusals), poll_s=POLL_S)
    examples.wait_for_condition("Ready", "SetMismatch")
    assert examples.why("queues") == (77, "SetMismatch")
    assert examples.pods() == old
    examples.wait_for_shares(5, 5, 6)

    examples.kubectl("delete", "ll", "queues")
    kube.apply(lease)
    kube.until("the old pods are gone", lambda: not old.keys() & examples.pods().keys(), poll_s=POLL_S)
    examples.wait_for_shares(5, 5, 6)
    examples.wait_for_status()
    assert {int(one.lease) for one in examples.reigns()} == set(range(SHARDS))


@pytest.mark.slow
def test_cause_follows_the_pods_of_a_set_that_was_created_with_the_wrong_kind(examples: Examples) -> None:
    def cause() -> str:
        return examples.kubectl("get", "ll", "jobs", "-o=jsonpath={.status.cause}")

    examples.wait_for_shares(5, 5, 6)
    lease, program, pods = example("locks.yaml", examples.space)
    kube.apply(program, pods)
    examples.kubectl("rollout", "status", "deploy/reporters", "--timeout=120s")
    kube.apply(lease | {"spec": {"shards": 2}})
    examples.kubectl("wait", "ll/jobs", "--for=condition=Ready")
    kube.until("the cause names the pods' mistake", lambda: cause() == "SetMismatch")
    examples.kubectl("scale", "deploy/reporters", "--replicas=0")
    kube.until("the pods no longer count", lambda: cause() == "NoCandidate")


@pytest.mark.slow
def test_status_names_a_failing_health_check_to_a_user_who_cannot_see_pods(examples: Examples, tmp_path: Path) -> None:
    examples.wait_for_shares(5, 5, 6)
    failing = {"metadata": {"annotations": {"leaderlease.dev/health-http": "8080/healthz"}}}  # answers 501
    examples.kubectl("patch", "deploy/workers", "-p", json.dumps({"spec": {"template": failing}}))
    kube.until("the cause names the check", lambda: examples.status().get("cause") == "HealthCheckFailing")
    with plugin.user("reader", examples.space, tmp_path) as reader:
        examples.kubectl("create", "role", "reader", "--verb=list", "--resource=leaderleases")
        examples.kubectl("create", "rolebinding", "reader", "--role=reader", f"--user={reader.name}")
        kube.until("why repeats it", lambda: "HealthCheckFailing" in plugin.run("why", "queues", user=reader).out)
    examples.kubectl("rollout", "undo", "deploy/workers")
    examples.wait_for_shares(5, 5, 6)
    examples.wait_for_status()
    assert "cause" not in examples.status()


@pytest.mark.slow
def test_why_explains_a_set_and_a_shard_with_and_without_owners(examples: Examples) -> None:
    names = ("queues", f"{examples.space}/queues/3")
    examples.wait_for_shares(5, 5, 6)
    examples.wait_for_status()
    assert [examples.why(name) for name in names] == [(0, "Healthy"), (0, "Held")]
    examples.kubectl("scale", "deploy/workers", "--replicas=0")
    examples.wait_for_shares()
    examples.wait_for_condition("FullyOwned", "NoCandidate")
    assert [examples.why(name) for name in names] == [(77, "NoPods")] * 2
