"""A replica's loops rest while nothing changes, and still react at once. Time is virtual."""

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from kubernetes.aio.client import Configuration
from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.connections.reporter import OBJECTION_S, PERIOD_S
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.jwks import KEYS_EVERY_S
from leaderlease.controller.kube.resource import LEADER_QUORUM, Json
from leaderlease.controller.wiring import Replica
from support.controller import SETTINGS
from support.virtual_time import VirtualTime, settle

AVAILABLE = QuorumView(is_known=True, is_available=True, error="")
MID_REST_S = 6.0


@asynccontextmanager
async def resting(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Replica, QuorumWatcher]]:
    """Run the loops of a standby whose quorum is available."""
    virtual_time = VirtualTime(monkeypatch)
    monkeypatch.setattr(time, "monotonic", lambda: virtual_time.now_s)
    replica = Replica(replace(SETTINGS, audience="leaderlease"), Configuration(), None)
    watcher = replica.watchers["default"] = QuorumWatcher("default", (), {}, replica)
    watcher._update_view(AVAILABLE, is_settled=True)
    watcher.is_history_known = True
    replica.lists.cluster.tried.set()
    tasks = [asyncio.create_task(part.run()) for part in (replica.leadership, replica.jwks)]
    try:
        await asyncio.sleep(MID_REST_S)
        yield replica, watcher
    finally:
        replica.leadership._lease = None
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        await replica.api.close()


async def test_standby_that_turns_blind_reports_the_outage_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    async with resting(monkeypatch) as (replica, watcher):
        announced: list[bool] = []
        monkeypatch.setattr(replica.lists, "list_all", lambda: announced.append(True))
        watcher._mark_unreachable("no answer", set())
        await asyncio.sleep(OBJECTION_S + PERIOD_S)
        assert announced == [True]


async def test_replica_with_a_majority_rejects_a_claim_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    async with resting(monkeypatch) as (replica, _):
        patches: list[Json] = []

        async def merge(*target_and_patch: Json) -> Json:
            patches.append(target_and_patch[-1])
            return {"metadata": {"name": "default", "resourceVersion": "2"}}

        monkeypatch.setattr(replica.api, "merge", merge)
        annotation = f"reporter.leaderlease.dev/{SETTINGS.namespace}"
        metadata = {"name": "default", "resourceVersion": "1", "annotations": {annotation: "other claims"}}
        replica.cache.put(LEADER_QUORUM, {"metadata": metadata})
        await settle()
        assert patches == [{"metadata": {"annotations": {annotation: None}}}]


async def test_keys_are_sent_at_once_after_an_election_and_an_outage_and_then_regularly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with resting(monkeypatch) as (replica, watcher):
        times_s: list[float] = []
        began_s = time.monotonic()

        async def hand_over(_: Sequence[QuorumWatcher]) -> bool:
            times_s.append(time.monotonic() - began_s)
            return True

        monkeypatch.setattr(replica.jwks, "_hand_over", hand_over)
        replica.leadership._lease = SimpleNamespace(remaining=lambda: 1.0)
        replica.on_leadership_changed()
        await asyncio.sleep(1)
        watcher.reads += 1
        replica.on_view_changed("default")
        await asyncio.sleep(KEYS_EVERY_S + 1)
        assert times_s == pytest.approx([0, 1, 1 + KEYS_EVERY_S], abs=0.01)
