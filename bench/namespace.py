"""The operator's CPU time for one event and one pass, by the number of LeaderLeases in a namespace.

    make bench-namespace

It uses the operator's classes without servers, so it counts no requests. Each LeaderLease has a Service and three pods,
and every tenth shares its label with a Job. The last table has singletons instead, each with a Service that selects
its pods. The sizes take turns, and each figure is the median of the turns.
"""

import asyncio
import itertools
import statistics
import time
from typing import Any

from leaderlease.controller.connections.quorum_view import LeaseHistory, QuorumView, Term
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.injection.inject import Injection, inject
from leaderlease.controller.injection.singleton_label import translate
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.queue import Queue
from leaderlease.controller.kube.resource import LABEL_SINGLETON, LEADER_LEASE, POD, SERVICE, Json
from leaderlease.controller.leases.observe import Observer
from leaderlease.controller.leases.plan import plan_writes
from leaderlease.controller.leases.status import plan_status
from leaderlease.paxos.lease import Holder

SIZES = (10, 1_000)
TURNS = 7
CALLS = 20
HELD, VACANT = "app-1", "app-2"
VERSIONS = itertools.count(1)


class Surroundings:
    """A listener that ignores all news, and an API server that has no objects."""

    is_reachable = True
    returned_s = 0.0

    def __getattr__(self, name: str) -> Any:
        return lambda *_: None

    async def get(self, *_: object) -> None:
        return None


class Watcher(QuorumWatcher):
    """A healthy quorum, at which one lease is held."""

    def history(self, name: str) -> LeaseHistory:
        holder = Holder(f"{HELD}-0", f"{HELD}-0", "0" * 32)
        return LeaseHistory((Term(1, holder),) if name == f"shop/{HELD}" else ())


def metadata(name: str, **more: Any) -> Json:
    return {"namespace": "shop", "name": name, "uid": name, "resourceVersion": str(next(VERSIONS)), **more}


def labels(lease: str) -> dict[str, str]:
    return {"app.kubernetes.io/part-of": "shop", "app.kubernetes.io/name": lease}


def leader_lease(name: str, *, has_selector: bool) -> Json:
    spec: Json = {"leaderService": {"name": name, "ports": [{"name": "http", "port": 80}]}}
    if has_selector:
        spec["candidates"] = {"podSelector": {"matchLabels": labels(name)}}
    about = metadata(name, generation=next(VERSIONS))
    return {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "metadata": about, "spec": spec}


def pod(lease: str, suffix: object, *, is_ready: bool = True, restart_policy: str = "Always") -> Json:
    return {
        "metadata": metadata(
            f"{lease}-{suffix}",
            labels={"leaderlease.dev/inject": lease, **labels(lease)},
            annotations={"leaderlease.dev/status": "injected"},
        ),
        "spec": {
            "restartPolicy": restart_policy,
            "initContainers": [{"name": "leaderlease", "args": ["sidecar", "--lease", lease]}],
            "containers": [{"name": "app"}],
        },
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]},
    }


def singleton(lease: str, suffix: object, *, is_ready: bool = True) -> Json:
    about = metadata(f"{lease}-{suffix}", labels={LABEL_SINGLETON: lease, **labels(lease)})
    plain = {"metadata": about, "spec": {"containers": [{"name": "app", "command": ["/app"]}]}}
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    return {**inject(translate(plain), Injection(image="agent", endpoints=("localhost:7400",))), "status": status}


def service(lease: str, *, has_role: bool = False) -> Json:
    role = {"leaderlease.dev/role": "leader"} if has_role else {}
    return {"metadata": metadata(f"{lease}-web"), "spec": {"selector": labels(lease) | role}}


class Namespace:
    """The operator's cache of one namespace, and the work that is measured."""

    def __init__(self, size: int, *, has_selector: bool = False, has_singletons: bool = False) -> None:
        around: Any = Surroundings()
        names = [f"app-{number}" for number in range(size)]
        self.has_selector = has_selector
        self.cache = Cache(Queue(), around)
        self.cache.replace(LEADER_LEASE, (leader_lease(name, has_selector=has_selector) for name in names), 1)
        jobs = (pod(name, "migrate", restart_policy="Never") for name in names[1::10])
        self.pod = singleton if has_singletons else pod
        pods = (self.pod(name, replica) for name in names for replica in range(3))
        self.cache.replace(POD, pods if has_singletons else [*pods, *jobs], 1)
        self.cache.replace(SERVICE, map(service, names if has_singletons else ()), 1)
        self.watcher = Watcher("default", ["localhost:7400"], {}, around)
        self.watcher.declared = {}
        self.watcher.is_history_known = True
        self.watcher.settled_view = QuorumView(is_known=True, is_available=True, healthy=3, total=3, can_lose=1)
        self.observer = Observer(around, self.cache, {"default": self.watcher})

    async def pod_event(self, number: int) -> None:
        self.cache.put(POD, self.pod(HELD, 1, is_ready=number % 2 == 1))

    async def service_event(self, number: int) -> None:
        self.cache.put(SERVICE, service(HELD, has_role=number % 2 == 0))

    async def spec_event(self, _: int) -> None:
        self.cache.put(LEADER_LEASE, leader_lease(HELD, has_selector=self.has_selector))

    async def held_pass(self, _: int) -> None:
        await self._plan(HELD)

    async def vacant_pass(self, _: int) -> None:
        await self._plan(VACANT)

    async def _plan(self, name: str) -> None:
        key = ("shop", name)
        entry = self.cache.lease(key)
        assert entry is not None
        assert entry.spec is not None
        seen = await self.observer.observe(key, entry, entry.spec, "")
        if seen.must_declare:
            self.watcher.declared = {**(self.watcher.declared or {}), seen.name: seen.wanted}
            seen = await self.observer.observe(key, entry, entry.spec, "")
        assert len(seen.pods) >= 3
        assert seen.needs_diagnosis == (name == VACANT)
        plan_writes(seen)
        plan_status(self.observer.observe_vacancy(key, seen) if seen.needs_diagnosis else seen)


async def main() -> None:
    """Measure and print."""
    rows = {
        "A pod changes": Namespace.pod_event,
        "A Service changes": Namespace.service_event,
        "A spec changes": Namespace.spec_event,
        "A pass, held": Namespace.held_pass,
        "A pass, vacant": Namespace.vacant_pass,
    }
    tables = {
        "Without a podSelector": {},
        "With a podSelector": {"has_selector": True},
        "Singletons": {"has_singletons": True},
    }
    for table, options in tables.items():
        print(f"{table}, {SIZES[0]} and {SIZES[1]:,} LeaderLeases:")
        namespaces = [Namespace(size, **options) for size in SIZES]
        for title, work in rows.items():
            times_ms: list[list[float]] = [[] for _ in namespaces]
            for _ in range(TURNS):
                for namespace, times in zip(namespaces, times_ms, strict=True):
                    began = time.process_time()
                    for number in range(CALLS):
                        await work(namespace, number)
                    times.append((time.process_time() - began) * 1_000 / CALLS)
            small, large = map(statistics.median, times_ms)
            print(f"  {title:18} {small:6.2f} ms {large:6.2f} ms {large / small:6.1f} times", flush=True)


if __name__ == "__main__":
    asyncio.run(main())
