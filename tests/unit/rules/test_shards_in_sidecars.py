"""P7, P12, P16 and P17 in a sidecar, with its real file and API handlers, against whole nodes in virtual time."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease.base.http.messages import HttpError, Request, Stream
from leaderlease.sidecar import agent, file, liveness
from leaderlease.sidecar.api.leases import Api
from leaderlease.sidecar.beat import POLL_S
from leaderlease.sidecar.config import SidecarConfig
from leaderlease.sidecar.lease import events
from leaderlease.sidecar.shards.owner import ABSENT_MS, REST_MS
from support.holder_fixtures import virtual_time
from support.served import ServedCluster, endpoint
from support.slow_disk import SlowDisk
from support.virtual_time import VirtualTime, clock

__all__ = ["virtual_time"]

NAME = "shop/queues"
ALL = {"0", "1", "2", "3"}
DURATION_S = 30
SETTLE_S = 3
"""Enough for a few steps of the balancer, and far less than a published deadline."""


class Pod:
    """A sidecar without sockets and signals, and an administrator's client."""

    def __init__(self, cluster: ServedCluster, admin: leaderlease.Client, directory: Path) -> None:
        self.cluster = cluster
        self.admin = admin
        self.directory = directory
        self.path = directory / "leader.json"

    async def declare(self, shards: int = 4, **fields: Any) -> None:
        await self.admin.declare(NAME, duration=DURATION_S, shards=shards, **fields)

    async def start(self, *leases: str, **settings: Any) -> None:
        settings |= {"identity": "pod-a", "endpoints": endpoint("1"), "file": self.path, "state_dir": self.directory}
        self.sidecar = agent.Sidecar(SidecarConfig(leases, shards=(NAME,), **settings))
        self.api: Any = Api(self.sidecar, is_local=True)
        self.disk: Any = self.sidecar._writers["--file"]
        self.sidecar._compete()
        await asyncio.sleep(SETTLE_S)

    async def kill(self) -> None:
        self.sidecar._tasks.cancel()
        await self.sidecar.client.close()
        self.sidecar._state.close()
        assert self.sidecar._tasks.failure is None

    async def observe(self, event: events.Event) -> None:
        self.sidecar._notify_candidates(event)
        await asyncio.sleep(SETTLE_S)

    def document(self) -> Any:
        return json.loads(self.api.handle(Request("GET", "/v1/shards/queues", {}, {}, b"")).body)

    def mine(self) -> dict[int, int]:
        return {one["shard"]: one["term"] for one in self.document()["mine"]}

    def metric(self, name: str, lease: str = "queues") -> float:
        page = self.api.handle(Request("GET", "/metrics", {}, {}, b"")).body.decode()
        samples = dict(line.rsplit(" ", 1) for line in page.splitlines())
        return float(samples[f'leaderlease_{name}{{namespace="shop",lease="{lease}"}}'])

    def in_file(self) -> Any:
        return json.loads(self.path.read_text())["shards"]["queues"]["mine"]

    def follow(self, **headers: str) -> list[bytes]:
        frames: list[bytes] = []
        stream: Stream = self.api.handle(Request("GET", "/v1/events", {}, headers, b""))
        stream.start(frames.append)
        return frames

    async def post(self, body: bytes, **query: str) -> int:
        answer = self.api.handle(Request("POST", "/v1/leases/queues/release", query, {}, body))
        return int((await answer).status)

    async def release(self, shard: int, term: int) -> int:
        try:
            return await self.post(json.dumps({"shard": shard, "term": term}).encode())
        except HttpError as error:
            return error.status

    async def held(self) -> set[str]:
        """Return the parts that the nodes hold for this pod."""
        parts = await self.admin.list(f"{NAME}/")
        return {one.name.rpartition("/")[2] for one in parts if one.holder is not None and one.holder.name == "pod-a"}

    async def meet_rival(self) -> None:
        assert await self.admin.try_acquire(f"{NAME}/seat-1", "pod-b")
        await asyncio.sleep(SETTLE_S)


async def _poll_in_virtual_time(_: object, look: Callable[[], Any]) -> Any:
    """Replace the thread that polls in real time, because virtual time stands still while a thread works."""
    while (news := look()) is None:  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)
    return news


@pytest.fixture
async def unstarted(virtual_time: VirtualTime, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> AsyncIterator[Pod]:
    monkeypatch.setattr(agent, "system_clock", lambda: (clock, 0))
    monkeypatch.setattr(agent, "FileWriter", lambda *_: SlowDisk())
    monkeypatch.setattr(liveness, "poll", _poll_in_virtual_time)
    cluster = ServedCluster(virtual_time)
    await cluster.listen()
    made = Pod(cluster, await cluster.client("admin", endpoint("1")), tmp_path)
    yield made
    await made.kill()
    await cluster.close()


@pytest.fixture
async def pod(unstarted: Pod) -> Pod:
    """The owner of all four shards."""
    await unstarted.declare()
    await unstarted.start()
    assert await unstarted.held() == {"seat-0", *ALL}
    return unstarted


async def test_p7_drained_shard_is_released_only_after_its_last_published_deadline(pod: Pod) -> None:
    deadline_ms = min(one["valid_until_boottime_ms"] for one in pod.in_file())
    await pod.meet_rival()
    kept = pod.mine()
    assert len(kept) == len(pod.in_file()) == 2
    await asyncio.sleep((deadline_ms - clock().boot_ms) / 1000 - 0.1)
    assert await pod.held() == {"seat-0", *ALL}
    await asyncio.sleep(DURATION_S / 2)
    assert await pod.held() == {"seat-0", *map(str, kept)}
    assert pod.mine() == kept


async def test_p7_shard_is_not_released_while_the_file_shows_it(pod: Pod) -> None:
    term = pod.mine()[0]
    with pod.disk.stalled():
        assert await pod.release(0, term) == 202
        assert 0 not in pod.mine()
        assert await pod.admin.verify(f"{NAME}/0", term)
    assert await pod.release(0, term) == 200


async def test_p7_file_that_can_be_neither_written_nor_removed_keeps_the_shard(pod: Pod) -> None:
    term = pod.mine()[0]
    pod.path.unlink()
    pod.path.mkdir()
    assert await pod.release(0, term) == 202
    assert await pod.admin.verify(f"{NAME}/0", term)


@pytest.mark.parametrize("grace_s", [2, pytest.param(1.5 * DURATION_S, marks=pytest.mark.slow)])
async def test_p7_shards_of_a_sidecar_that_is_killed_during_its_shutdown_expire_soon_after_the_work_must_end(
    unstarted: Pod, grace_s: float
) -> None:
    await unstarted.declare()
    await unstarted.start(step_down_grace_s=grace_s)
    terms = unstarted.mine()
    left_s = max(grace_s, min(one["remaining_ms"] for one in unstarted.document()["mine"]) / 1000)
    unstarted.sidecar._notify_candidates(events.TerminationStarted(has_drain=False))
    await asyncio.sleep(left_s - 0.1)
    assert all([await unstarted.admin.verify(f"{NAME}/{shard}", term) for shard, term in terms.items()])
    await unstarted.kill()
    await asyncio.sleep(DURATION_S / 2)
    assert not await unstarted.held()


async def test_p7_exit_does_not_release_shards_while_the_file_shows_them(pod: Pod) -> None:
    await pod.observe(events.TerminationStarted(has_drain=True))
    with pod.disk.stalled():
        await pod.observe(events.ExitStarted(has_ended=True))
        assert await pod.held() == ALL
    await asyncio.sleep(SETTLE_S)
    assert not await pod.held()


async def test_p7_grant_that_ends_within_one_batch_also_leaves_the_file_first(unstarted: Pod) -> None:
    await unstarted.start()
    sidecar = unstarted.sidecar
    await unstarted.observe(events.PortChecked(False))  # keeps the balancer from taking shards
    await unstarted.declare()
    lease = await sidecar.client.acquire(f"{NAME}/0", "pod-a")
    await asyncio.sleep(0.3)  # between two pulses
    sidecar.owners[NAME].take(0, lease)
    sidecar.refresh()
    await sidecar.owners[NAME].shards[0].retire(has_ended=True)
    assert not unstarted.in_file()


async def test_p7_shards_expire_after_a_restart(pod: Pod) -> None:
    before = pod.mine()
    assert not list(pod.directory.glob("*.nonce"))
    await pod.kill()
    await pod.start()
    assert not pod.mine()
    assert not pod.in_file()
    await asyncio.sleep(DURATION_S + 2 * SETTLE_S)
    assert all(pod.mine()[shard] > term for shard, term in before.items())


async def test_p7_deadlines_in_the_file_follow_max_remaining(unstarted: Pod) -> None:
    await unstarted.declare()
    await unstarted.start(max_remaining_s=0.5)
    for _ in range(20):
        await asyncio.sleep(0.07)
        assert 350 < unstarted.in_file()[0]["valid_until_boottime_ms"] - clock().boot_ms <= 500


async def test_p7_writes_of_the_file_do_not_grow_with_the_shards(
    unstarted: Pod, monkeypatch: pytest.MonkeyPatch
) -> None:
    await unstarted.declare(64)
    await unstarted.start()
    assert len(unstarted.in_file()) == 64
    writes: list[None] = []
    write = file.LeaderFile.write
    monkeypatch.setattr(file.LeaderFile, "write", lambda one: writes.append(write(one)))
    await unstarted.sidecar._on_lock_change(is_held=True)
    await unstarted.sidecar._on_lock_change(is_held=False)
    await asyncio.sleep(1)
    assert not await unstarted.held()
    assert len(writes) < 8


async def test_p16_late_release_does_not_end_a_later_term(pod: Pod) -> None:
    first = pod.mine()[0]
    assert await pod.release(0, first) == 200
    await asyncio.sleep(REST_MS / 1000 + SETTLE_S)
    later = pod.mine()
    assert later[0] > first
    assert await pod.release(0, first) == 409
    assert pod.mine() == later


@pytest.mark.parametrize("is_released", [False, True])
async def test_p16_drain_that_the_application_ignores_is_logged_once(
    pod: Pod, caplog: pytest.LogCaptureFixture, is_released: bool
) -> None:
    before = pod.mine()
    await pod.meet_rival()
    if is_released:
        for shard in before.keys() - pod.mine().keys():
            await pod.release(shard, before[shard])
    await asyncio.sleep(DURATION_S)
    assert [f"{NAME}/" in text and "1 more" in text for text in caplog.messages] == ([] if is_released else [True])


async def test_p16_named_successor_is_ignored(pod: Pod, monkeypatch: pytest.MonkeyPatch) -> None:
    successors = []
    release = leaderlease.Lease.release
    monkeypatch.setattr(leaderlease.Lease, "release", lambda lease, to: successors.append(to) or release(lease, to))
    term = pod.mine()[0]
    await pod.admin.step_down(f"{NAME}/0", "pod-z")
    await asyncio.sleep(SETTLE_S)
    assert pod.mine().keys() == {1, 2, 3}
    assert await pod.post(b"", shard="0", term=str(term)) == 200
    assert successors == [""]


async def test_p16_invalid_release_names_the_field_and_ends_nothing(pod: Pod) -> None:
    for body, named in (
        (b"", "shard is"),
        (b'{"shard": 0}', "term is"),
        (b'{"shard": 4, "term": 1}', "shard.*4.*0 to 3"),
        (b'{"shard": -1, "term": 1}', "shard.*-1"),
        (b'{"shard": true, "term": 1}', "shard.*true"),
        (b'{"shard": 0, "term": null}', "term.*null"),
        (b'{"shard": 0, "term": 2, "term": 1}', "term.*2.*1"),
        (b'{"shard": 1, "shard": 0, "term": 1}', "shard.*1.*0"),
        (b'{"shard": 0, "term": 0}', "term.*0"),
        (b"\xff", "body"),
    ):
        with pytest.raises(HttpError, match=named) as caught:
            await pod.post(body)
        assert caught.value.status == 400
    with pytest.raises(HttpError, match=r"shard.*0.*1"):
        await pod.post(b'{"shard": 0, "term": 1}', shard="1")
    assert len(pod.mine()) == 4


async def test_p16_events_of_shards_leave_the_id_of_a_stream_alone(unstarted: Pod) -> None:
    await unstarted.declare()
    await unstarted.admin.declare("shop/billing", duration=DURATION_S)
    await unstarted.start("shop/billing")
    frames = unstarted.follow()
    await unstarted.meet_rival()
    assert [one.split(b"\n")[0] for one in frames] == [b"id: 1", b"event: state", *[b"event: stopping"] * 2]
    stopping = {json.loads(one.partition(b"data: ")[2])["shard"] for one in frames[2:]}
    assert stopping == {0, 1, 2, 3} - unstarted.mine().keys()
    (resumed,) = [one for one in unstarted.follow(**{"last-event-id": "1"}) if b"queues" in one]
    assert json.loads(resumed.partition(b"data: ")[2]) == unstarted.document()


@pytest.mark.parametrize(
    ("fault", "repair"),
    [
        (events.HealthChanged(False, "status 500"), events.HealthChanged(True, "")),
        (events.PortChecked(False), events.PortChecked(True)),
    ],
    ids=["health", "port"],
)
async def test_p17_failing_application_loses_its_seat_at_once_and_its_shards_at_their_deadline(
    unstarted: Pod, fault: events.Event, repair: events.Event
) -> None:
    """The shards are granted after the port has opened, and must still notice that it closes."""
    pod = unstarted
    await pod.start()
    await pod.observe(repair)
    await pod.declare()
    await asyncio.sleep(SETTLE_S)
    await pod.observe(fault)
    assert not pod.mine()
    assert await pod.held() == ALL
    await asyncio.sleep(DURATION_S)
    assert not await pod.held()
    await pod.observe(repair)
    assert len(pod.mine()) == 4


async def test_p17_application_that_has_not_opened_its_port_gets_no_seat(unstarted: Pod) -> None:
    await unstarted.start()
    await unstarted.observe(events.PortChecked(False))
    await unstarted.declare()
    await asyncio.sleep(SETTLE_S)
    assert not await unstarted.held()
    assert "--app-port" in unstarted.document()["reason"]


async def test_p17_request_for_the_seat_ends_the_shards_until_the_application_asks_again(pod: Pod) -> None:
    assert len(pod.mine()) == 4
    await pod.admin.step_down(f"{NAME}/seat-0", "")
    await asyncio.sleep(2 * SETTLE_S)
    assert (pod.in_file(), await pod.held()) == ([], ALL)
    Api(pod.sidecar, is_local=False).handle(Request("GET", "/v1/shards/queues", {}, {}, b""))
    await asyncio.sleep(3 * DURATION_S)
    assert not await pod.held()
    assert not pod.mine()
    await asyncio.sleep(SETTLE_S)
    assert len(pod.mine()) == 4


async def test_p17_application_that_only_reads_the_file_gets_its_shards_again_after_a_while(pod: Pod) -> None:
    await pod.admin.step_down(f"{NAME}/seat-0", "")
    await asyncio.sleep(ABSENT_MS / 1000 - 1)
    assert not pod.in_file()
    await asyncio.sleep(DURATION_S)
    assert len(pod.in_file()) == 4


@pytest.mark.parametrize("sign", ["request", "lock file"])
async def test_p17_application_that_works_keeps_its_shards_when_the_seat_is_asked_for(pod: Pod, sign: str) -> None:
    before = pod.mine()
    if sign == "lock file":
        await pod.observe(events.LockChecked(True))
    await pod.admin.step_down(f"{NAME}/seat-0", "")
    await asyncio.sleep(1)
    if sign == "request":
        pod.mine()
    await asyncio.sleep(2 * SETTLE_S)
    assert (pod.mine(), await pod.held()) == (before, {"seat-0", *ALL})


async def test_p17_crash_with_a_lock_delay_lets_the_shards_expire(unstarted: Pod) -> None:
    await unstarted.declare(lock_delay=5)
    await unstarted.start()
    await unstarted.observe(events.LockChecked(True))
    await unstarted.observe(events.LockChecked(False))
    assert await unstarted.held() == ALL
    await unstarted.observe(events.LockChecked(True))
    assert not unstarted.mine()
    await asyncio.sleep(DURATION_S + 5)
    assert len(unstarted.mine()) == 4


async def test_p17_terminating_pod_keeps_its_shards_but_does_not_take_a_released_one_again(pod: Pod) -> None:
    (pod.directory / "terminating").touch()
    await asyncio.sleep(SETTLE_S)
    assert await pod.release(0, pod.mine()[0]) == 200
    await asyncio.sleep(REST_MS / 1000 + SETTLE_S)
    assert await pod.held() == ALL - {"0"}


async def test_p7_deleted_pod_keeps_its_shards_while_the_lock_file_is_held(pod: Pod) -> None:
    await pod.sidecar._on_lock_change(is_held=True)
    terms = pod.mine()
    await pod.admin.step_down(f"{NAME}/0", "")
    await asyncio.sleep(SETTLE_S)
    (pod.directory / "terminating").touch()
    await pod.admin.step_down(f"{NAME}/1", "")
    await asyncio.sleep(2 * DURATION_S)
    assert (pod.mine().keys(), await pod.held()) == ({2, 3}, ALL)
    assert await pod.release(0, terms[0]) == 200
    await pod.sidecar._on_lock_change(is_held=False)
    await asyncio.sleep(SETTLE_S)
    assert not await pod.held()


async def test_p17_application_that_stops_before_the_hook_has_run_does_not_get_its_shards_back(pod: Pod) -> None:
    for shard, term in pod.mine().items():
        assert await pod.release(shard, term) == 200
    await asyncio.sleep(SETTLE_S)
    assert not await pod.held()


async def test_p17_late_release_or_one_of_a_drained_shard_keeps_the_seat(pod: Pod) -> None:
    before = pod.mine()
    await pod.meet_rival()
    kept = pod.mine()
    for shard, term in before.items():
        await pod.release(shard, term + (shard in kept))
    await asyncio.sleep(SETTLE_S)
    assert await pod.held() == {"seat-0", *map(str, kept)}


async def test_p17_sidecar_does_not_drain_into_a_paused_set(pod: Pod) -> None:
    assert await pod.admin.try_acquire(f"{NAME}/seat-1", "pod-b")
    await pod.declare(mode="Paused")
    await asyncio.sleep(SETTLE_S)
    assert (len(pod.mine()), pod.document()["cause"]) == (4, "Paused")


async def test_p12_sidecar_waits_until_the_name_is_declared_with_shards(unstarted: Pod) -> None:
    await unstarted.start()
    assert (unstarted.document()["count"], unstarted.document()["cause"]) == (0, "NotDeclared")
    assert await unstarted.release(3, 1) == 409
    await unstarted.declare()
    await asyncio.sleep(SETTLE_S)
    document = unstarted.document()
    assert (document["count"], len(document["owners"]), document["cause"], document["reason"]) == (4, 4, "", "")


async def test_p12_sidecar_keeps_its_count_and_shards_if_the_set_is_recreated_with_another(pod: Pod) -> None:
    before = pod.mine()
    await pod.admin.withdraw(NAME)
    with pytest.raises(leaderlease.LeaderLeaseError, match="shards"):
        await pod.declare(8)
    await asyncio.sleep(DURATION_S)
    assert (pod.document()["count"], pod.document()["cause"], pod.mine()) == (4, "Paused", before)


async def test_p18_owners_of_a_set_at_rest_are_reported_until_the_node_hangs(unstarted: Pod) -> None:
    await unstarted.declare()
    await unstarted.start(stale_after_s=2)
    for _ in range(20):
        await asyncio.sleep(0.5)
        assert len(unstarted.document()["owners"]) == 4
    unstarted.cluster.process("1").is_frozen = True
    await asyncio.sleep(4)
    assert unstarted.document()["owners"] == []
    unstarted.cluster.heal()


async def test_sidecar_without_a_majority_reports_neither_shards_nor_owners(pod: Pod) -> None:
    frames = pod.follow()
    pod.cluster.crash(2)
    pod.cluster.crash(3)
    await asyncio.sleep(DURATION_S)
    document = pod.document()
    assert (document["mine"], document["owners"], document["cause"], pod.in_file()) == ([], [], "NoMajority", [])
    assert sum(one.startswith(b"event: lost") for one in frames) == 4
    pod.cluster.heal()
    await asyncio.sleep(2 * DURATION_S)
    assert len(pod.mine()) == 4


@pytest.mark.parametrize(
    ("settings", "allowed_s"), [({}, DURATION_S), ({"drain_timeout_s": 900}, 900), ({"step_down_grace_s": 600}, 600)]
)
async def test_metrics_count_down_the_time_that_a_drain_may_take(
    unstarted: Pod, settings: dict[str, int], allowed_s: int
) -> None:
    await unstarted.declare()
    await unstarted.start(**settings)
    await asyncio.sleep(DURATION_S)
    assert unstarted.metric("drain_remaining_seconds") == 0
    await unstarted.meet_rival()
    first_s = unstarted.metric("drain_remaining_seconds")
    assert allowed_s - SETTLE_S <= first_s <= allowed_s
    await asyncio.sleep(10)
    assert unstarted.metric("drain_remaining_seconds") == pytest.approx(first_s - 10, abs=0.1)


async def test_metrics_report_sets_as_stale_without_a_majority(unstarted: Pod) -> None:
    """Shards are read all the time. For keys, only the loss of the session shows."""
    await unstarted.declare()
    await unstarted.start(locks=("shop/jobs",))
    assert (unstarted.metric("lease_fresh"), unstarted.metric("lease_fresh", "jobs")) == (1, 1)
    unstarted.cluster.crash(2)
    unstarted.cluster.crash(3)
    await asyncio.sleep(DURATION_S)
    assert unstarted.metric("lease_fresh") == 0
    unstarted.cluster.crash(1)
    await asyncio.sleep(DURATION_S)
    assert (unstarted.metric("lease_fresh"), unstarted.metric("lease_fresh", "jobs")) == (0, 0)
