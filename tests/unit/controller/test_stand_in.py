"""What keeps a standby and a silent active replica from routing traffic to an earlier leader."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest
from kubernetes.aio.client import Configuration
from msgspec.structs import replace

from leaderlease.controller.actions import Action, Label
from leaderlease.controller.apply import is_routing
from leaderlease.controller.connections.leadership import SILENT_MS
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.kube.queue import QueueKey
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, LEADER_LEASE
from leaderlease.controller.wiring import Replica
from leaderlease.controller.workers import work
from support.controller import SETTINGS
from support.observations import HEALTHY, SERVICE_SPEC, done, held, observed, plan, pod
from support.virtual_time import VirtualTime

KEY = QueueKey.lease("shop", "billing")
REPORTED = done(observed(held(), {"leaderService": SERVICE_SPEC}, pods=(pod(), pod("billing-1"))))
MOVED = replace(REPORTED, history=held("billing-1", 2), holder_pod=REPORTED.pods[1])
LONG_S = 60


@pytest.fixture
async def replica(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Replica]:
    """A replica with one worker, whose quorum has granted term 2 while the status names term 1."""
    made = Replica(SETTINGS, Configuration(), None)
    watcher = made.watchers["default"] = QuorumWatcher("default", (), {}, made)
    watcher.view = watcher.settled_view = HEALTHY
    watcher.is_history_known = True
    monkeypatch.setattr(watcher, "history", lambda _: MOVED.history)
    monkeypatch.setattr(made.lists, "is_listed", lambda _: True)
    made.cache.put(LEADER_LEASE, {**MOVED.body, "metadata": {**MOVED.body["metadata"], "resourceVersion": "1"}})
    made.queue.stop()
    worker = asyncio.create_task(work(made))
    yield made
    worker.cancel()
    await asyncio.wait([worker])
    await made.api.close()


def kinds(actions: list[Action]) -> list[object]:
    return [action.role if isinstance(action, Label) else action.kind for action in actions]


def test_only_an_existing_slice_and_known_roles_count_as_routing() -> None:
    assert kinds([one for one in plan(MOVED) if is_routing(one)]) == [ENDPOINT_SLICE, "standby", "leader"]
    assert kinds([one for one in plan(replace(MOVED, endpoints=None)) if is_routing(one)]) == ["standby", "leader"]
    assert not any(map(is_routing, plan(replace(MOVED, quorum=None))))


@pytest.mark.parametrize(("current", "written"), [(2, [ENDPOINT_SLICE, "standby", "leader"]), (3, [])])
async def test_standby_routes_only_to_a_term_that_a_majority_confirms(
    replica: Replica, monkeypatch: pytest.MonkeyPatch, current: int, written: list[object]
) -> None:
    actions: list[Action] = []

    async def get(_: str) -> SimpleNamespace:
        return SimpleNamespace(holder="other", term=7, duration_ms=8_000, lock_delay_ms=0, remaining_ms=5_000)

    async def verify(_: str, term: int) -> SimpleNamespace:
        return SimpleNamespace(is_current=term == current)

    async def observe(*_: object, **__: object) -> object:
        return MOVED

    async def carry_out(action: Action) -> None:
        actions.append(action)

    VirtualTime(monkeypatch)
    replica.watchers["default"].client = SimpleNamespace(get=get, verify=verify)
    monkeypatch.setattr(replica.stand_in._observer, "observe", observe)
    monkeypatch.setattr(replica.writer.applier, "carry_out", carry_out)
    replica.queue.add(KEY)
    await asyncio.sleep(LONG_S)
    assert kinds(actions) == written


async def test_silent_active_replica_starts_no_pass_until_it_has_renewed(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    passes: list[object] = []
    unrenewed_ms = SILENT_MS

    async def reconcile(key: object, _: object) -> None:
        passes.append(key)

    VirtualTime(monkeypatch)
    monkeypatch.setattr(replica.leases, "reconcile", reconcile)
    grant = SimpleNamespace(unrenewed_ms=lambda: unrenewed_ms)
    replica.leadership._lease = SimpleNamespace(remaining=lambda: 1.0, _grant=grant)
    replica.queue.add(KEY)
    await asyncio.sleep(LONG_S)
    assert passes == []
    unrenewed_ms = 0
    await asyncio.sleep(LONG_S)
    assert passes == [("shop", "billing")]
