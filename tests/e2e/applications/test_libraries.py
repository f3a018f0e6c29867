"""Programs with the Go library, deployed with the label of docs/libraries.md alone: no annotation, port or probe.

They are judged by their own logs.
"""

import contextlib
import json
import math
import os
import re
import signal
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import datetime
from itertools import pairwise, product

import pytest

from cluster.samples import CALLERS
from e2e.harness import kube, plugin, stock
from e2e.harness.pod_logs import SIDECAR, PodLogs, following, process_in
from e2e.harness.reigns import Reign, check_reigns
from e2e.harness.work import Json
from leaderlease.sidecar.api.terms import GONE
from leaderlease.sidecar.lease.machine import RELEASED
from support.manual import DOCS

EXAMPLE, BILLING = "/app", "/billing"
WORKING = re.compile(r"^(\S+)/app (\S+) .* working in term (\d+)$", re.MULTILINE)
"""A line of the example. The time is that of the container runtime, because the example logs only whole seconds."""
EVENT = re.compile(r"^(\S+)/\S+ \S+ stdout F (\{.*)$", re.MULTILINE)
LABEL = "billing.jobs.queues"
DURATION: Json = {"leaseDuration": f"{kube.DURATION_S:g}s"}
KEYS = DURATION | {"keys": True}
NEVER_EXPIRES: Json = {"leaseDuration": "1h"}
"""Far longer than any wait of a scenario, so only a release can start the next term."""
GRACE_S = 3_600
"""Likewise, a pod that needs SIGKILL does not end in time."""
SHARDS = 16
SLOTS = 2
PERIOD_S = 5
"""This and ``SLOTS`` are those of billing.go."""
POLL_S = 0.5


def ms(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp() * 1000


class Callers:
    """A Deployment of a program of the image ``CALLERS``. Its reigns are on the wall clock, which all pods share."""

    def __init__(self, space: str, logs: PodLogs) -> None:
        self.space = space
        self.logs = logs

    def kubectl(self, *arguments: str) -> str:
        return kube.kubectl(*arguments, "-n", self.space)

    def deploy(self, commands: Mapping[str, str], replicas: int, **leases: Json) -> None:
        """Apply a LeaderLease for each spec, then pods with a container for each command, and wait until all log."""

        def body(api_version: str, kind: str, name: str, spec: Json) -> Json:
            metadata = {"name": name, "namespace": self.space}
            return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}

        containers = [
            {"name": name, "image": CALLERS, "command": command.split(), "securityContext": stock.RESTRICTED}
            for name, command in commands.items()
        ]
        template = {
            "metadata": {"labels": {"app": "app", "leaderlease.dev/inject": ".".join(leases)}},
            "spec": {"containers": containers, "terminationGracePeriodSeconds": GRACE_S},
        }
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "app"}}, "template": template}
        kube.apply(
            *(body("leaderlease.dev/v1alpha1", "LeaderLease", name, one) for name, one in leases.items()),
            body("apps/v1", "Deployment", "app", spec),
        )
        self.kubectl("rollout", "status", "deployment/app", "--timeout=120s")
        places = list(product(self.pods(), commands))
        kube.until("all programs have started", lambda: all(self.logs.log(*place) for place in places))

    def pods(self) -> dict[str, str]:
        """Return the UID of each pod by its name, including terminating ones."""
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in kube.get("pods", "-n", self.space) or ()}

    def roll_out(self) -> None:
        """Replace all pods, and wait until the old ones are gone."""
        old = self.pods()
        self.kubectl("rollout", "restart", "deployment/app")
        kube.until("the old pods are gone", lambda: not old.keys() & self.pods().keys(), poll_s=POLL_S)

    def events(self, message: str, **fields: object) -> list[Json]:
        """Return the events of billing.go that have this message and these fields, in the order of their times."""
        found = [json.loads(text) | {"pod": pod} for pod, text in EVENT.findall(self.logs.log())]
        wanted = {"msg": message, **fields}.items()
        return sorted((one for one in found if wanted <= one.items()), key=lambda one: ms(one["time"]))

    def reigns(self) -> list[Reign]:
        """Return the example's work from the first to the last line of each term, or each call of billing.go's."""
        found: dict[tuple[str, str, int], Reign] = {}
        for pod, at, term in WORKING.findall(self.logs.log(container="app")):
            first = Reign("billing", pod, pod, int(term), since_ms=ms(at))
            found.setdefault((first.lease, pod, first.term), first).until_ms = ms(at)
        # A successor's start is read first, so that the end which precedes it is not missed.
        for one in self.events("began"):
            key = (f"{one['name']}/{one['part']}", one["pod"], one["term"])
            assert key not in found, f"work began twice in one term: {one}"
            found[key] = Reign(key[0], one["pod"], one["pod"], one["term"], ms(one["time"]))
        for one in self.events("ended"):
            if reign := found.get((f"{one['name']}/{one['part']}", one["pod"], one["term"])):
                reign.until_ms = ms(one["time"])
        return sorted(found.values(), key=lambda one: one.since_ms)

    def owners(self, name: str) -> dict[str, str]:
        """Return the pod that billing.go now works in, for each part of a lease or set."""
        ongoing = [one for one in self.reigns() if one.until_ms == math.inf]
        return {one.lease: one.pod for one in ongoing if one.lease.startswith(f"{name}/")}

    def wait_for_shares(self, pods: set[str]) -> None:
        """Wait until billing.go leads in one of these pods, and works on an even share of the shards in each."""

        def is_even() -> bool:
            shares, leaders = Counter(self.owners("queues").values()), set(self.owners("billing").values())
            is_shared = (
                shares.keys() == pods and shares.total() == SHARDS and min(shares.values()) >= SHARDS // len(pods)
            )
            return is_shared and len(leaders & pods) == 1

        kube.until(f"{pods} share the work", is_even, poll_s=POLL_S)

    def leader(self, *, among: set[str]) -> Reign:
        """Wait until the example's latest term is that of one of these pods."""
        return kube.until(f"one of {among} works", lambda: [one for one in self.terms()[-1:] if one.pod in among])[0]

    def terms(self) -> list[Reign]:
        """Return the reigns of the example."""
        return [one for one in self.reigns() if one.lease == "billing"]

    def send(self, pod: str, program: str, number: signal.Signals) -> None:
        """Send a signal to the program of a pod, if it runs."""
        if (pid := process_in(self.pods()[pod], f"{program}\0")) is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def has_released(self, reign: Reign) -> bool:
        """Return whether the library has released a term. After the program's exit, the sidecar would do that, too."""
        return f"term {reign.term}: {RELEASED}" in self.logs.log(reign.pod, SIDECAR)

    def assert_each_tick_ran_once(self) -> None:
        """Wait for the run of a later tick than all so far, and check the runs up to that one."""
        now_s = time.time()
        later = kube.until("a later run ends", lambda: [one for one in self.runs("ended") if one["tick"] > now_s])
        last = later[0]["tick"]
        began, ended = ([one for one in self.runs(event) if one["tick"] <= last] for event in ("began", "ended"))
        ticks = range(began[0]["tick"], last + 1, PERIOD_S)
        assert [(one["tick"], one["attempt"]) for one in began] == [(tick, 1) for tick in ticks]
        assert [(one["tick"], one["is_cancelled"]) for one in ended] == [(tick, False) for tick in ticks]
        assert [one for one in began if ms(one["time"]) < one["tick"] * 1000] == []

    def runs(self, message: str) -> list[Json]:
        return self.events(message, name="report")

    def why(self, name: str) -> Json:
        return dict(json.loads(plugin.run("why", name, "-n", self.space, "-o", "json").out))

    def print_gaps(self) -> None:
        reigns = self.reigns()
        for lease in sorted({one.lease for one in reigns}):
            terms = [one for one in reigns if one.lease == lease]
            print(f"ms between the terms of {lease}:", *(round(b.since_ms - a.until_ms) for a, b in pairwise(terms)))


@pytest.fixture
def callers(samples: None, space: str) -> Iterator[Callers]:
    """Yield a restricted namespace, and check overlap and terms at teardown."""
    stock.restrict(space)
    with following(space) as logs:
        made = Callers(space, logs)
        yield made
    print(logs.log())
    made.print_gaps()
    check_reigns(made.reigns)


@pytest.fixture
def billing(callers: Callers) -> Callers:
    """Run billing.go in three pods, with the manual's label for a lease, a set of keys and a set of shards."""
    assert f"leaderlease.dev/inject: {LABEL}}}" in (DOCS / "libraries.md").read_text()
    specs = [DURATION, KEYS, DURATION | {"shards": SHARDS}]
    callers.deploy({"app": BILLING}, 3, **dict(zip(LABEL.split("."), specs, strict=True)))
    callers.wait_for_shares(set(callers.pods()))
    return callers


def test_example_releases_the_lease_and_a_job_keeps_its_ticks_when_the_leader_is_deleted(callers: Callers) -> None:
    callers.deploy({"app": EXAMPLE, "job": f"{BILLING} report"}, 2, billing=NEVER_EXPIRES, jobs=KEYS)
    kube.until("a run begins", lambda: callers.runs("began"))
    first = callers.leader(among=set(callers.pods()))
    callers.kubectl("delete", "pod", first.pod, "--timeout=120s")
    callers.leader(among=set(callers.pods()))
    kube.until("the sidecar logs the library's release", lambda: callers.has_released(first))
    callers.assert_each_tick_ran_once()


@pytest.mark.slow
def test_example_releases_the_lease_in_a_rollout(callers: Callers) -> None:
    callers.deploy({"app": EXAMPLE}, 2, billing=NEVER_EXPIRES)
    first = callers.leader(among=set(callers.pods()))
    callers.roll_out()
    callers.leader(among=set(callers.pods()))
    assert callers.has_released(first)


@pytest.mark.slow
def test_another_pod_takes_over_when_the_example_is_killed(callers: Callers) -> None:
    callers.deploy({"app": EXAMPLE}, 2, billing={})
    first = callers.leader(among=set(callers.pods()))

    def kill_and_look() -> bool:
        """The kill is repeated, because a process that restarts in time may resume the term."""
        callers.send(first.pod, EXAMPLE, signal.SIGKILL)
        return callers.terms()[-1].pod != first.pod

    kube.until("the other pod works", kill_and_look)


@pytest.mark.slow
def test_frozen_example_loses_its_term_for_good_and_competes_again_when_it_continues(callers: Callers) -> None:
    callers.deploy({"app": EXAMPLE}, 2, billing={})
    first = callers.leader(among=set(callers.pods()))
    callers.send(first.pod, EXAMPLE, signal.SIGSTOP)
    second = callers.leader(among=callers.pods().keys() - {first.pod})
    callers.send(first.pod, EXAMPLE, signal.SIGCONT)
    callers.send(second.pod, EXAMPLE, signal.SIGSTOP)
    assert callers.leader(among={first.pod}).term > second.term


@pytest.mark.slow
def test_rollout_runs_each_tick_once_and_moves_the_lease_slots_and_shards(billing: Callers) -> None:
    old = set(billing.pods())
    kube.until("a run begins", lambda: billing.runs("began"))
    billing.roll_out()
    new = set(billing.pods())
    billing.wait_for_shares(new)
    assert {one["pod"] for one in billing.events("stopped")} == old
    billing.assert_each_tick_ran_once()

    def slots(pods: set[str]) -> set[int]:
        return {one["part"] for one in billing.events("began", name="exports") if one["pod"] in pods}

    kube.until("the new pods use all slots", lambda: len(slots(new)) >= SLOTS, poll_s=POLL_S)
    assert slots(old | new) == set(range(SLOTS))


@pytest.mark.slow
def test_pod_whose_calls_have_returned_does_not_compete_and_why_says_so(billing: Callers) -> None:
    def wait_for_why(name: str, reason: str, retired: set[str]) -> None:
        def is_explained() -> bool:
            answer = billing.why(name)
            rows = [one for one in answer["candidates"] if one["reason"] == "HealthCheckFailing"]
            return (answer["reason"], {one["name"] for one in rows if GONE in one["message"]}) == (reason, retired)

        kube.until(f"why {name} says {reason}, and names {retired}", is_explained, poll_s=POLL_S)

    pods = set(billing.pods())
    (leader,) = billing.owners("billing").values()
    billing.send(leader, BILLING, signal.SIGUSR1)
    billing.wait_for_shares(pods - {leader})
    wait_for_why("billing", "Held", {leader})
    wait_for_why("queues", "Healthy", {leader})

    for pod in pods - {leader}:
        billing.send(pod, BILLING, signal.SIGUSR1)
    wait_for_why("billing", "HealthCheckFailing", pods)
    wait_for_why("queues", "HealthCheckFailing", pods)
    billing.assert_each_tick_ran_once()
    assert (len(billing.events("started")), billing.events("stopping")) == (len(pods), [])
