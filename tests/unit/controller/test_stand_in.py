"""What keeps a standby and a silent active replica from routing traffic to an earlier leader."""

import asyncio
import logging
import time
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest
from kubernetes.aio.client import Configuration
from msgspec.structs import replace

from leaderlease.controller.actions import Action, Label
from leaderlease.controller.apply import NotLeading, is_routing
from leaderlease.controller.connections.leadership import SILENT_S
from leaderlease.controller.connections.quorum_view import EMPTY
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.controller.kube.queue import QueueKey
from leaderlease.controller.kube.resource import ENDPOINT_SLICE, LEADER_LEASE
from leaderlease.controller.leases.observe import Observer
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.plan import moves_traffic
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
UNDECIDED = "only a minority has accepted billing-1"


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
        self.seen = MOVED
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
        if self._current == UNDECIDED:
            return LeaseInfo(name, "in transition", MOVED.history.holder, 2, 3_000, 3_000, 0)
        return LeaseInfo(name, "held", holder(self._current), 2, 3_000, 3_000, 0)

    async def _observe(self, *_: object, **__: object) -> Observed:
        return done(self.seen) if self.written else self.seen

    async def _write(self, action: Action) -> None:
        if is_routing(action):
            self.written.append(action)


ANSWERS = pytest.mark.parametrize(
    ("current", "written"), [("billing-1", ROUTED), ("billing-2", []), (UNDECIDED, []), (None, [])]
)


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


async def test_standby_stops_writing_when_its_reading_of_the_silence_is_old(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A pass can wait for the API server for longer than the active replica needs to return."""
    staged = Staged(replica, monkeypatch, "billing-1")
    staged.renewed_s = time.monotonic() - SILENT_S
    label = Label(MOVED.pods[1], "leader")
    assert await replica.leadership.until_silent_s() == 0
    assert replica.writer.applier.permits(label)
    await asyncio.sleep(SILENT_S + 0.01)
    with pytest.raises(NotLeading):
        replica.writer.applier.permits(label)


async def run_as_active(replica: Replica) -> None:
    replica.leadership._lease = SimpleNamespace(remaining=lambda: 1.0)
    replica.queue.add(KEY)
    await asyncio.sleep(5)


@ANSWERS
async def test_active_replica_routes_only_to_a_holder_that_a_majority_confirms(
    replica: Replica,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    current: str | None,
    written: list[object],
) -> None:
    caplog.set_level(logging.INFO, "leaderlease.operator.quorum")
    staged = Staged(replica, monkeypatch, current)
    await run_as_active(replica)
    assert kinds(staged.written) == written
    assert len(staged.reads) == 1 if written else len(staged.reads) > 1
    assert [one.name for one in caplog.records].count("leaderlease.operator.quorum") == (0 if written else 1)


@pytest.mark.parametrize("current", ["billing-1", None])
async def test_active_replica_that_missed_the_first_holder_does_not_take_its_traffic(
    replica: Replica, monkeypatch: pytest.MonkeyPatch, current: str | None
) -> None:
    staged = Staged(replica, monkeypatch, current)
    staged.seen = replace(done(MOVED), history=EMPTY, holder_pod=None)
    await run_as_active(replica)
    assert staged.written == []


async def test_pass_that_moves_no_traffic_reads_nothing(replica: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    staged = Staged(replica, monkeypatch, None)
    staged.seen = replace(REPORTED, pods=(*REPORTED.pods, pod("billing-2")))
    await run_as_active(replica)
    assert (kinds(staged.written), staged.reads) == (["standby"], [])


def test_slice_moves_traffic_only_if_its_endpoints_change() -> None:
    def moving(seen: Observed) -> list[object]:
        assert ENDPOINT_SLICE in [getattr(one, "kind", None) for one in plan(seen)]
        return kinds([one for one in plan(seen) if moves_traffic(one, seen)])

    assert moving(MOVED) == ROUTED
    assert moving(replace(REPORTED, endpoints=None)) == [ENDPOINT_SLICE]
    assert moving(replace(REPORTED, endpoints={**REPORTED.endpoints, "ports": []})) == []
    assert moving(replace(REPORTED, endpoints=None, history=EMPTY, holder_pod=None, pods=())) == []
