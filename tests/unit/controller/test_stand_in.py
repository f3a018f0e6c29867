"""What keeps a standby and a silent active replica from routing traffic to an earlier leader."""

import asyncio
import time
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest
from kubernetes.aio.client import Configuration
from msgspec.structs import replace

from leaderlease.controller.actions import Action, Label
from leaderlease.controller.apply import is_routing
from leaderlease.controller.connections.leadership import SILENT_S
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.kube.queue import QueueKey
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, LEADER_LEASE
from leaderlease.controller.leases.observe import Observer
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.wiring import Replica
from leaderlease.controller.workers import work
from leaderlease.errors import QuorumUnavailable
from leaderlease.wire.session import LeaseInfo
from support.controller import SETTINGS
from support.observations import HEALTHY, SERVICE_SPEC, done, held, holder, observed, plan, pod
from support.virtual_time import VirtualTime

KEY = QueueKey.lease("shop", "billing")
REPORTED = done(observed(held(), {"leaderService": SERVICE_SPEC}, pods=(pod(), pod("billing-1"))))
MOVED = replace(REPORTED, history=held("billing-1", 2), holder_pod=REPORTED.pods[1])
ROUTED = [ENDPOINT_SLICE, "standby", "leader"]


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
    assert kinds([one for one in plan(MOVED) if is_routing(one)]) == ROUTED
    assert kinds([one for one in plan(replace(MOVED, endpoints=None)) if is_routing(one)]) == ["standby", "leader"]
    assert not any(map(is_routing, plan(replace(MOVED, quorum=None))))


class Staged:
    """Answers a replica's reads of the quorum, and records its writes, in virtual time."""

    def __init__(self, replica: Replica, monkeypatch: pytest.MonkeyPatch, current: str | None) -> None:
        self.written: list[Action] = []
        self.reads: list[str] = []
        self.renewed_s = 0.0
        self._current = current
        virtual_time = VirtualTime(monkeypatch)
        monkeypatch.setattr(time, "monotonic", lambda: virtual_time.now_s)
        replica.watchers["default"].client = self
        monkeypatch.setattr(Observer, "observe", self._observe)
        monkeypatch.setattr(replica.writer.applier, "carry_out", self._write)

    async def get(self, name: str) -> LeaseInfo:
        self.reads.append(name)
        if name != MOVED.name:
            left_ms = 8_000 - round((time.monotonic() - self.renewed_s) * 1000)
            return LeaseInfo(name, "held", holder("operator-1"), 7, 8_000, left_ms, 0)
        if self._current is None:
            raise QuorumUnavailable("no majority")
        return LeaseInfo(name, "held", holder(self._current), 2, 3_000, 3_000, 0)

    async def _observe(self, *_: object, **__: object) -> Observed:
        return done(MOVED) if len(self.written) == len(ROUTED) else MOVED

    async def _write(self, action: Action) -> None:
        if is_routing(action):
            self.written.append(action)


ANSWERS = pytest.mark.parametrize(("current", "written"), [("billing-1", ROUTED), ("billing-2", []), (None, [])])


@ANSWERS
async def test_standby_routes_after_the_silence_and_only_to_a_holder_that_a_majority_confirms(
    replica: Replica, monkeypatch: pytest.MonkeyPatch, current: str | None, written: list[object]
) -> None:
    staged = Staged(replica, monkeypatch, current)
    staged.renewed_s = time.monotonic()
    replica.queue.add(KEY)
    await asyncio.sleep(SILENT_S - 0.01)
    assert staged.written == []
    await asyncio.sleep(0.02)
    assert kinds(staged.written) == written


@ANSWERS
@pytest.mark.parametrize("has_returned", [False, True])
async def test_active_replica_asks_a_majority_during_and_after_its_silence(
    replica: Replica, monkeypatch: pytest.MonkeyPatch, current: str | None, written: list[object], has_returned: bool
) -> None:
    staged = Staged(replica, monkeypatch, current)
    replica.leadership._lease = SimpleNamespace(remaining=lambda: 1.0)
    replica.leadership._note_renewal()
    await asyncio.sleep(SILENT_S + 0.01)
    if has_returned:
        replica.leadership._note_renewal()
    replica.queue.add(KEY)
    await asyncio.sleep(1)
    assert kinds(staged.written) == written


async def test_active_replica_that_renews_routes_without_a_read(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    staged = Staged(replica, monkeypatch, None)
    replica.leadership._lease = SimpleNamespace(remaining=lambda: 1.0)
    replica.leadership._note_renewal()
    replica.queue.add(KEY)
    await asyncio.sleep(1)
    assert (kinds(staged.written), staged.reads) == (ROUTED, [])
