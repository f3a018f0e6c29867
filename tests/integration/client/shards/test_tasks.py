"""``client.shards`` against whole nodes, in virtual time."""

import asyncio
import random
from collections.abc import AsyncIterator
from typing import Any

import pytest

from leaderlease import Client, ConfigError, Lease, LeaseLost
from leaderlease.client.core.requests import Watch
from leaderlease.conventions.sets import SEATS_MAX
from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.node.engine.grants.declarations import _encode_spec
from leaderlease.node.engine.requests import queries
from leaderlease.wire import session as wire
from support.refusals import names
from support.served import ServedCluster, endpoint
from support.virtual_time import VirtualTime

NAME = "shop/queues"


class Team:
    """Candidates whose work takes a second to end. ``owners`` has the work that runs."""

    def __init__(self, cluster: ServedCluster, admin: Client) -> None:
        self.cluster = cluster
        self.admin = admin
        self.clients: dict[str, Client] = {}
        self.calls: dict[str, asyncio.Task[None]] = {}
        self.owners: dict[int, Lease] = {}
        self.ends: dict[int, asyncio.Future[None]] = {}
        self.overlaps: list[int] = []
        self.starts = 0
        self.drain_s = 1.0

    async def work(self, shard: int, lease: Lease) -> None:
        if shard in self.owners:
            self.overlaps.append(shard)
        self.owners[shard] = lease
        self.starts += 1
        self.ends[shard] = asyncio.get_running_loop().create_future()
        try:
            await self.ends[shard]
        except asyncio.CancelledError:
            await asyncio.sleep(0 if lease.lost.is_set() else self.drain_s)
            raise
        finally:
            del self.owners[shard]

    async def join(self, who: str, identity: str = "") -> None:
        members = "12312"[len(self.clients) % 3 :][:3]
        self.clients[who] = client = await self.cluster.client(who, *map(endpoint, members))
        self.calls[who] = asyncio.create_task(client.shards(NAME, identity or who, self.work))

    async def crash(self, who: str) -> None:
        client = self.clients[who]
        await client._session.close()
        client._core.campaigns.give_up("it has crashed", client._clock())
        client._session.pump()
        self.calls[who].cancel()

    def sent(self, kind: type) -> list[Any]:
        return [message for one in self.cluster.wires for message in one.requests if isinstance(message, kind)]

    async def start(self, candidates: str, shards: int = 4, **fields: Any) -> None:
        await self.admin.declare(NAME, shards=shards, **fields)
        for who in candidates:
            await self.join(who)
        await asyncio.sleep(4)

    def counts(self, candidates: str) -> list[int]:
        return [sum(lease.identity == who for lease in self.owners.values()) for who in candidates]

    async def held(self, prefix: str = "") -> list[str]:
        return [info.holder.name for info in await self.admin.list(f"{NAME}/{prefix}") if info.holder]


@pytest.fixture
async def team(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Team]:
    monkeypatch.setattr(random, "random", random.Random(1).random)
    time = VirtualTime(monkeypatch)
    cluster = ServedCluster(time)
    await cluster.listen()
    made = Team(cluster, await cluster.client("admin", endpoint("1")))
    yield made
    await cluster.close()
    await asyncio.gather(*made.calls.values(), return_exceptions=True)
    assert (time.errors, made.overlaps) == ([], [])


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.name == "leaderlease.lease"]


async def test_shards_become_even_after_a_join_and_after_a_crash(team: Team) -> None:
    await team.start("abcd", 64)
    starts = team.starts
    await team.join("e")
    await asyncio.sleep(4)
    assert (team.counts("abcde"), team.starts - starts) == ([13, 13, 13, 13, 12], 12)
    assert {lease.shard_count for lease in team.owners.values()} == {64}
    await team.crash("a")
    await asyncio.sleep(7)
    assert team.counts("bcde") == [16] * 4


@pytest.mark.parametrize(
    ("identity", "life_s", "pause_s"),
    [
        ("bad", 1, 0.3),
        ("", 1, 0.3),
        *(pytest.param(*row, marks=pytest.mark.slow) for row in (("", 0.1, 0.1), ("", 12, 0), ("bad", 3, 10))),
    ],
)
async def test_p19_healthy_candidates_keep_their_share_beside_a_crash_loop(
    team: Team, identity: str, life_s: float, pause_s: float
) -> None:
    await team.start("ab", 16, duration="30s")
    team.drain_s = 0
    for start in range(8):
        await team.join(f"bad-{start}", identity)
        await asyncio.sleep(life_s)
        await team.crash(f"bad-{start}")
        await asyncio.sleep(pause_s)
        assert min(team.counts("ab")) >= 5
    await team.join("c")
    await asyncio.sleep(33)
    assert sorted(team.counts("abc")) == [5, 5, 6]


async def test_p19_candidates_with_one_identity_share_the_shards(team: Team) -> None:
    await team.start("", 12, duration="30s")
    for who in "abc":
        await team.join(who, "alice")
        await asyncio.sleep(2.1)
    assert [len(set(team.clients[who]._campaigner.leases.values()) & set(team.owners.values())) for who in "abc"] == [
        4
    ] * 3


async def test_p19_candidate_that_only_renews_as_usual_gets_its_share(team: Team) -> None:
    """So does a candidate of an earlier release."""
    await team.start("", 12, duration="30s")
    await team.admin.acquire(f"{NAME}/seat-0", "earlier")
    await team.join("a")
    await asyncio.sleep(14)
    assert team.counts("a") == [6]


async def test_p18_candidate_lists_a_set_at_rest_only_for_repair(team: Team) -> None:
    await team.start("abc", 16)
    before = len(team.sent(wire.ListRequest))
    await asyncio.sleep(30)
    assert len(team.sent(wire.ListRequest)) - before == 3 * 3


@pytest.mark.parametrize("rest_s", [0, 5.2])
async def test_p18_change_that_the_watch_misses_is_repaired_within_10_s(
    team: Team, monkeypatch: pytest.MonkeyPatch, rest_s: float
) -> None:
    await team.start("a", duration="30s")
    await asyncio.sleep(rest_s)
    monkeypatch.setattr(Watch, "take", lambda watch, transition: False)
    await team.admin.acquire(f"{NAME}/seat-1", "other")
    await asyncio.sleep(10)
    assert len([lease for lease in team.owners.values() if not lease.ending.is_set()]) == 2


async def test_p18_candidate_that_lacks_a_shard_finds_it_without_a_transition(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a contested ballot, a node can list a holder that was never announced, and whose end is not either."""
    await team.start("", duration="30s")
    other = await team.admin.acquire(f"{NAME}/0", "other")
    await team.start("a", duration="30s")
    monkeypatch.setattr(Watch, "take", lambda watch, transition: False)
    await other.release()
    await asyncio.sleep(1.5)
    assert team.counts("a") == [4]


async def test_p18_candidate_whose_watch_is_refused_lists_every_second(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queries, "WATCHES_MAX", 0)
    await team.start("a")
    await team.start("b")
    assert team.counts("ab") == [2, 2]


@pytest.mark.slow
async def test_p13_full_set_that_starts_together_needs_few_attempts_for_its_seats(team: Team) -> None:
    await team.start("", SEATS_MAX)
    clients = [await team.cluster.client(f"c{one}", endpoint("123"[one % 3])) for one in range(SEATS_MAX)]
    for number, client in enumerate(clients):
        team.calls[f"c{number}"] = asyncio.create_task(client.shards(NAME, f"c{number}", team.work))
    await asyncio.sleep(8)
    assert len({lease.identity for lease in team.owners.values()}) == SEATS_MAX
    assert sum("seat" in request.name for request in team.sent(wire.AcquireRequest)) < 1_000
    for call in team.calls.values():
        call.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("overlap_s", [0.2, 1.3, 5])
async def test_rolling_update_moves_a_shard_at_most_twice_on_average(team: Team, overlap_s: float) -> None:
    await team.start("abcde", 64)
    starts = team.starts
    for old, new in zip("abcde", "vwxyz", strict=True):
        await team.join(new)
        await asyncio.sleep(overlap_s)
        team.calls[old].cancel()
        await asyncio.sleep(5)
    assert sorted(team.counts("vwxyz")) == [12, 13, 13, 13, 13]
    assert team.starts - starts <= 2 * 64


@pytest.mark.parametrize("how", ["cancel", "close", "return", "raise"])
async def test_p17_ending_call_releases_its_seat_first_and_each_shard_after_its_work(team: Team, how: str) -> None:
    await team.start("a")
    error = ValueError("broken")
    {
        "cancel": team.calls["a"].cancel,
        "close": lambda: team.calls.update(close=asyncio.create_task(team.clients["a"].close())),
        "return": lambda: team.ends[0].set_result(None),
        "raise": lambda: team.ends[0].set_exception(error),
    }[how]()
    await asyncio.sleep(0.5)
    assert (await team.held("seat"), await team.held("1")) == ([], ["a"])
    [outcome] = await asyncio.gather(team.calls["a"], return_exceptions=True)
    assert team.calls["a"].cancelled() if how == "cancel" else outcome is (error if how == "raise" else None)
    assert (await team.held(), team.owners) == ([], {})
    sent = [message for one in team.cluster.wires for message in one.requests]
    assert next(one.name for one in sent if isinstance(one, wire.ReleaseRequest)) == f"{NAME}/seat-0"


@pytest.mark.parametrize("cause", ["join", "step down", "cancel"])
async def test_p16_drain_that_hangs_is_logged_once_and_keeps_its_shard(
    team: Team, caplog: pytest.LogCaptureFixture, cause: str
) -> None:
    await team.start("a", duration="10s")
    team.drain_s = 40
    if cause == "join":
        await team.join("b")
    elif cause == "step down":
        await team.admin.step_down(f"{NAME}/0")
    else:
        team.calls["a"].cancel()
    await asyncio.sleep(9)
    assert warnings(caplog) == []
    await asyncio.sleep(30)
    [message] = warnings(caplog)
    names(message, NAME, "10 s", "lease.ending")
    assert (team.counts("a"), team.starts) == ([4], 4)
    team.drain_s = 0
    await asyncio.sleep(3)


async def test_second_cancellation_interrupts_the_cleanup(team: Team) -> None:
    await team.start("a")
    team.drain_s = 60
    for is_done in (False, True):
        team.calls["a"].cancel()
        await asyncio.sleep(1)
        assert team.calls["a"].done() == is_done


async def test_close_lets_shards_expire_if_their_work_does_not_end(
    team: Team, caplog: pytest.LogCaptureFixture
) -> None:
    await team.start("a")
    team.drain_s = 7
    await team.clients["a"].close()
    assert [lease.lost.is_set() for lease in team.owners.values()] == [True] * 4
    assert await team.held() == ["a"] * 4
    assert ["lease.ending" in text for text in warnings(caplog)] == [True]


@pytest.mark.parametrize("part", ["seat-0", "0"])
async def test_grant_that_arrives_after_the_end_is_released(team: Team, part: str) -> None:
    def cancel(_: object, message: object) -> None:
        if isinstance(message, wire.Granted) and message.name == f"{NAME}/{part}":
            team.calls["a"].cancel()

    team.cluster.before_answer = cancel
    await team.start("a", 1, duration="60s")
    assert (await team.held(), team.starts) == ([], 0)


async def test_p16_end_of_one_term_disturbs_no_other_shard(team: Team) -> None:
    await team.start("a")
    before = dict(team.owners)
    await team.admin.step_down(f"{NAME}/seat-0")
    await team.admin.step_down(f"{NAME}/0", "nobody")
    team.ends[1].set_exception(ExceptionGroup("tasks", [LeaseLost("too little time is left")]))
    await team.owners[2].release()
    await asyncio.sleep(4)
    assert [team.owners[shard].term > before[shard].term for shard in range(4)] == [True, True, True, False]
    assert (before[0].successor, await team.held("seat")) == ("", ["a"])


async def test_p13_candidate_that_lost_its_seat_keeps_its_shards_and_is_not_counted_twice(team: Team) -> None:
    await team.start("a")
    client = team.clients["a"]
    client.let_expire(next(lease for lease in client._campaigner.leases.values() if "seat" in lease.name))
    await asyncio.sleep(8)
    assert (await team.held(), team.starts) == (["a"] * 5, 4)


async def test_p13_candidate_waits_while_all_seats_are_held(team: Team, caplog: pytest.LogCaptureFixture) -> None:
    await team.start("")
    seats = [await team.admin.acquire(f"{NAME}/seat-{seat}", "other") for seat in range(SEATS_MAX)]
    await team.start("a")
    assert [str(SEATS_MAX) in text for text in warnings(caplog)] == [True]
    await seats[0].release()
    await asyncio.sleep(2)
    assert team.counts("a") == [1]


async def test_p17_seat_follows_the_admission(team: Team, caplog: pytest.LogCaptureFixture) -> None:
    await team.join("a")
    await asyncio.sleep(3)
    await team.start("", identities=["b"])
    assert (team.starts, len(warnings(caplog))) == (0, 2)
    for admitted, wait_s, seats in (("a", 2, ["a"]), ("b", 12, []), ("a", 2, ["a"])):
        await team.admin.declare(NAME, shards=4, identities=[admitted])
        await asyncio.sleep(wait_s)
        assert (await team.held("seat"), team.counts("a"), team.starts) == (seats, [4], 4)


async def test_p17_lost_shard_whose_work_hangs_goes_to_another_candidate(team: Team) -> None:
    async def hang(shard: int, lease: Lease) -> None:
        team.admin.let_expire(lease)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(20)

    await team.start("a", 2)
    team.calls["b"] = asyncio.create_task(team.admin.shards(NAME, "b", hang))
    await asyncio.sleep(15)
    assert (team.counts("a"), await team.held("seat")) == ([2], ["a"])
    await asyncio.sleep(10)
    assert await team.held("seat") == ["a", "b"]


async def test_p17_no_shard_is_drained_into_a_set_that_was_just_paused(team: Team) -> None:
    await team.start("a")
    await asyncio.sleep(0.5)  # between two steps
    await team.admin.acquire(f"{NAME}/seat-1", "other")
    await team.start("", mode="Paused")
    assert team.counts("a") == [4]
    await team.start("", mode="Active")
    assert team.counts("a") == [2]


async def test_candidates_outlast_a_lost_majority_quietly(team: Team, caplog: pytest.LogCaptureFixture) -> None:
    await team.start("ab", lock_delay="5s")
    for member in "23":
        team.cluster.crash(member)
    await asyncio.sleep(20)
    caplog.clear()
    await asyncio.sleep(30)
    assert (team.owners, caplog.messages) == ({}, [])
    team.cluster.restart("2")
    await asyncio.sleep(25)
    assert team.counts("ab") == [2, 2]


@pytest.mark.parametrize("shards", [0, 8])
async def test_p12_another_count_drains_everything_and_raises(team: Team, shards: int) -> None:
    await team.start("a")
    # Only an older node lets a client do this.
    body = _encode_spec(wire.Spec(3_000, shards=shards))
    team.cluster[1].sessions.declarations.write(SPEC + NAME, body, lambda *_: None)
    with pytest.raises(ConfigError, match="4"):
        await asyncio.wait_for(team.calls["a"], 15)
    assert (await team.held(), team.owners) == ([], {})


@pytest.mark.parametrize("keys", [False, True])
async def test_name_of_another_kind_is_refused(team: Team, keys: bool) -> None:
    await team.start("a", 0, keys=keys)
    with pytest.raises(ConfigError, match=NAME):
        team.calls["a"].result()


async def test_shard_whose_work_gives_up_is_taken_ever_more_rarely_with_one_warning(
    team: Team, caplog: pytest.LogCaptureFixture
) -> None:
    starts = []

    async def work(shard: int, lease: Lease) -> None:
        starts.append(shard)
        lease.check(need=12 if shard else 1)
        await asyncio.Event().wait()

    team.work = work
    await team.start("a", duration="10s")
    await asyncio.sleep(120)
    assert starts.count(0) == 1
    assert all(8 <= starts.count(shard) <= 15 for shard in (1, 2, 3)), starts
    [message] = warnings(caplog)
    names(message, NAME, "12.000 s", "10 s")


async def test_loss_of_all_shards_is_logged_once(team: Team, caplog: pytest.LogCaptureFixture) -> None:
    await team.start("a")
    for lease in list(team.owners.values()):
        team.clients["a"].let_expire(lease)
    await asyncio.sleep(8)
    assert (team.counts("a"), len(warnings(caplog))) == ([4], 1)


async def test_cancellation_that_comes_from_the_work_is_logged(team: Team, caplog: pytest.LogCaptureFixture) -> None:
    await team.start("a")
    team.ends[0].cancel()
    await asyncio.wait({team.calls["a"]})
    [message] = warnings(caplog)
    names(message, NAME, "CancelledError")
