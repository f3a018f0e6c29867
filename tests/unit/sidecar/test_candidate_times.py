"""Tests of the timing of lease acquisition, release and retries in ``sidecar/candidate.py``, using virtual time."""

import asyncio
import json
import random
from pathlib import Path
from typing import Any

import pytest

from leaderlease.paxos.lease import Holder
from leaderlease.pod.state_dir import StateDir
from leaderlease.sidecar.candidate import inherited
from leaderlease.sidecar.driver import TOLD_TO_STOP
from leaderlease.sidecar.lease.events import (
    Event,
    HealthChanged,
    LockChecked,
    PortChecked,
    StepDownRequested,
    TerminationStarted,
    TermRenewed,
)
from leaderlease.sidecar.lease.machine import START_MS
from leaderlease.sidecar.releases import DISK_HANGS, Released
from leaderlease.wire import session as wire
from support import messages as said
from support.candidates import ME, NAME, living, records, save
from support.fakenode import FakeConnection, FakeQuorum
from support.refusals import names
from support.slow_disk import SlowDisk
from support.virtual_time import clock, elapsed_ms, settle

NONCE = "a" * 32
OTHER = Holder("pod-b", "", "b" * 32)
FOREVER = float("inf")


def _times(quorum: FakeQuorum, kind: type[Any], refusals: int = 0) -> list[int]:
    """Return a list that collects the arrival times of requests of type ``kind``.

    The node rejects the first ``refusals`` of these requests.
    """
    times: list[int] = []

    def answer(connection: FakeConnection, message: Any) -> None:
        times.append(elapsed_ms())
        if len(times) <= refusals:
            connection.push(wire.Failed(message.request, "refused", "not today"))
        else:
            connection.answer(message)

    quorum.nodes[0].answers[kind] = answer
    return times


def _inherit(quorum: FakeQuorum, directory: Path, left_ms: float, work_s: float | None = None) -> None:
    """Create the state that a sidecar leaves behind when it is killed in term 1.

    If ``work_s`` is given, the sidecar was stepping down at the time.
    """
    quorum.take(NAME, Holder(ME, "", NONCE))
    quorum.lease(NAME).duration_ms = None if left_ms == FOREVER else 30_000
    state = StateDir(directory, clock)
    save(state, NAME, ME, NONCE, 1, left_ms, clock())
    if work_s is not None:
        state.mark_released(NAME, work_s)
    state.close()


def _marks(directory: Path) -> list[float]:
    """Return how many seconds a restarted sidecar would wait before sending each pending release request."""
    waits = (inherited(record).work_ms for record in records(directory))
    return [round(wait_ms / 1000, 3) for wait_ms in waits if wait_ms is not None]


def _releases(quorum: FakeQuorum) -> list[object]:
    """Return the release requests and final cancellations that were sent. Both kinds of message free a lease."""
    sent = [message for _, message in quorum.log]
    return [one for one in sent if isinstance(one, wire.ReleaseRequest) or getattr(one, "is_final", False)]


# --- holding and releasing -------------------------------------------------------------------------------------


async def test_h23_lease_is_released_exactly_when_step_down_grace_period_expires(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """A second step-down request changes neither the release time nor the successor (R6).

    After releasing, the sidecar waits one second before campaigning again, so that others can take the lease.
    """
    asks, releases = _times(quorum, wire.AcquireRequest), _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path, grace_s=2.5, max_remaining_s=1) as life:
        view, candidate = life.view, life.candidate
        await settle()
        assert candidate.step_down("pod-b", "first")
        await asyncio.sleep(2)
        assert candidate.step_down("", "second")
        assert (view.state, view.reason, _marks(tmp_path), candidate.is_free) == (
            "stepping_down",
            "first",
            [2.5],
            False,
        )
        await asyncio.sleep(1)
        assert (view.state, view.reason, view.leader, records(tmp_path)) == ("pausing", "first", "", [])
        assert (candidate.is_free, candidate.step_down("", "third"), await life.release()) == (True, False, None)
        await life.has_said("elected", 2)
        assert (view.state, view.reason, view.leader, view.elected, view.lost) == ("leading", "", ME, 2, 0)
        assert (asks, releases) == ([0, 3_500], [2_500])
        assert await life.release() == Released(2, False, 30, "")
        assert [(await quorum.received(wire.ReleaseRequest, n)).successor for n in (1, 2)] == ["pod-b", ""]


@pytest.mark.parametrize("cause", [StepDownRequested("", "asked"), HealthChanged(False, "500"), PortChecked(False)])
@pytest.mark.parametrize(("settings", "promised_ms"), [({}, 28_370), ({"max_remaining_s": 4}, 4_000)])
async def test_h23_lease_is_released_only_after_last_deadline_reported_to_application(
    quorum: FakeQuorum, tmp_path: Path, cause: Any, settings: dict[str, float], promised_ms: int
) -> None:
    """Renewals do not extend the application's deadline while the sidecar is stepping down (R6)."""
    releases = _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path, grace_s=2, **settings) as life:
        life.candidate.handle(PortChecked(True))
        await asyncio.sleep(1)
        assert life.view.document().remaining_ms == pytest.approx(promised_ms, abs=1)
        life.candidate.handle(cause)
        assert not life.view.is_leader()
        await asyncio.sleep(29)
        assert releases[:1] == [1_000 + promised_ms]


async def test_h23_terminating_sidecar_renews_lease_until_application_exits(quorum: FakeQuorum, tmp_path: Path) -> None:
    releases = _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path, duration="3s") as life:
        await settle()
        life.candidate.step_down("", "asked")
        life.candidate.handle(TerminationStarted(has_drain=True))
        await asyncio.sleep(20)
        assert (life.view.state, life.view.lost, releases) == ("stepping_down", 0, [])
        await life.candidate.retire(True)
        assert releases == [20_000]


@pytest.mark.parametrize(
    ("grace_s", "renewed_until_s", "released_ms"), [(2, 1, 29_370), (35, 8, 36_000), (45, 18, 46_000)]
)
async def test_h23_terminating_sidecar_renews_until_the_lease_outlasts_the_deadline_and_the_grace(
    quorum: FakeQuorum, tmp_path: Path, grace_s: int, renewed_until_s: int, released_ms: int
) -> None:
    """The lease of 30 s is renewed about every 9 s. The application sees an ordinary handover."""
    releases = _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path, grace_s=grace_s) as life:
        await asyncio.sleep(1)
        lease = life.view.lease
        life.candidate.handle(TerminationStarted(has_drain=False))
        await lease.lost.wait()
        assert (elapsed_ms() // 1_000, life.view.state) == (renewed_until_s, "stepping_down")
        await life.task
        await life.candidate.retire(True)
        assert (releases, life.view.lost) == ([released_ms], 0)
        assert [kind for kind, *_ in life.said] == ["elected", "stopping", "released"]


async def test_application_can_release_a_lease_that_its_terminating_sidecar_no_longer_renews(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    async with living(quorum, tmp_path) as life:
        await settle()
        life.candidate.handle(TerminationStarted(has_drain=False))
        await asyncio.sleep(12)
        assert await life.release("pod-b") == Released(1, False, 30, "")
        assert [(one.successor, one.is_holder) for one in _releases(quorum)] == [("pod-b", True)]


async def test_h23_sidecar_keeps_the_lease_until_the_deadline_if_it_cannot_remove_the_leader_file(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    releases = _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path) as life:
        await settle()
        life.is_file_stuck = True
        released = await life.release()
        assert released is not None
        names(released.problem, "--file")
        await asyncio.sleep(30)
        assert releases == [29_370]


@pytest.mark.parametrize(("stall_s", "released_ms"), [(4, 4_000), (6, 29_370)])
async def test_h23_slow_write_of_the_leader_file_delays_releasing_the_lease(
    quorum: FakeQuorum, tmp_path: Path, stall_s: int, released_ms: int
) -> None:
    releases = _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path) as life:
        await settle()
        with life.file_disk.stalled():
            releasing = asyncio.create_task(life.release())
            await asyncio.sleep(stall_s)
        assert bool((await releasing).problem) == (stall_s > 5)
        await asyncio.sleep(30)
        assert releases == [released_ms]


@pytest.mark.parametrize("duration", ["30s", "never"])
async def test_h18_release_request_is_delayed_until_it_is_recorded_on_a_slow_disk(
    quorum: FakeQuorum, tmp_path: Path, duration: str
) -> None:
    """Meanwhile, a lease with a duration is no longer renewed, so that it expires if the disk never recovers."""
    async with living(quorum, tmp_path, duration=duration) as life:
        await settle()
        lease = life.view.lease
        life.state.worker = disk = SlowDisk()
        life.candidate.handle(TerminationStarted(has_drain=True))
        with disk.stalled():
            assert ((await life.release("pod-b")).problem, elapsed_ms()) == (DISK_HANGS, 1_000)
            await asyncio.sleep(5)
            assert (lease.lost.is_set(), _releases(quorum)) == (duration != "never", [])
        await settle()
        assert ([one.successor for one in _releases(quorum)], lease.remaining(), records(tmp_path)) == (
            ["pod-b"],
            0,
            [],
        )


async def test_h23_lease_with_lock_delay_is_left_to_expire_when_application_crashes(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    quorum.specs[NAME] = wire.Spec(duration_ms=30_000, lock_delay_ms=5_000)
    async with living(quorum, tmp_path) as life:
        await settle()
        lease = life.view.lease
        life.candidate.handle(LockChecked(True))
        life.candidate.handle(LockChecked(False))
        await asyncio.sleep(5)
        assert (lease.lost.is_set(), life.view.state, _releases(quorum)) == (True, "waiting", [])


async def test_step_down_request_that_arrives_with_grant_is_honored(quorum: FakeQuorum, tmp_path: Path) -> None:
    def grant(connection: FakeConnection, message: wire.AcquireRequest) -> None:
        connection.grant(message)
        connection.push(wire.StepDownRequested(NAME, message.holder.nonce, "pod-b"))

    quorum.nodes[0].answers[wire.AcquireRequest] = grant
    async with living(quorum, tmp_path) as life:
        await settle()
        assert life.view.state == "stepping_down"


async def test_sidecar_lets_a_short_lease_expire_if_its_release_request_gets_no_reply(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    quorum.nodes[0].silent.add(wire.ReleaseRequest)
    async with living(quorum, tmp_path, duration="500ms") as life:
        await settle()
        lease = life.view.lease
        await life.release()
        assert lease.remaining() == 0


async def test_permanent_lock_holder_leads_again_when_application_recovers(quorum: FakeQuorum, tmp_path: Path) -> None:
    """Leadership does not resume if a step-down was requested while the application was unhealthy."""
    async with living(quorum, tmp_path, duration="never") as life:
        await settle()
        life.check_health("status 503")
        await asyncio.sleep(100)
        assert life.view.state == "stepping_down"
        life.check_health("")
        assert life.view.document().token == 1
        life.check_health("status 503")
        life.candidate.step_down("pod-b", "asked")
        life.check_health("")
        await asyncio.sleep(100)
        assert (life.view.state, _releases(quorum)) == ("stepping_down", [])


@pytest.mark.parametrize(
    ("seen", "ranks_as_unready"),
    [
        ((PortChecked(True), PortChecked(False)), [False, True]),
        ((PortChecked(True), PortChecked(False), PortChecked(True)), [False, True, False]),
        ((LockChecked(True), LockChecked(False), LockChecked(True)), [False, True, False]),
        ((PortChecked(False), LockChecked(False)), [False]),
    ],
)
async def test_standby_with_crashed_application_is_marked_unready(
    quorum: FakeQuorum, tmp_path: Path, seen: tuple[Any, ...], ranks_as_unready: list[bool]
) -> None:
    quorum.take(NAME, OTHER)
    async with living(quorum, tmp_path) as life:
        await settle()
        for event in seen:
            life.candidate.handle(event)
            await settle()
    assert [one.is_unready for _, one in quorum.log if isinstance(one, wire.AcquireRequest)] == ranks_as_unready


@pytest.mark.parametrize(
    ("seen", "returns", "states"),
    [
        ((PortChecked(True), PortChecked(False)), None, ["leading", "stepping_down"]),
        ((LockChecked(True), LockChecked(False)), None, ["leading", "stepping_down"]),
        ((PortChecked(True), PortChecked(False)), PortChecked(True), ["leading", "leading"]),
    ],
)
async def test_sole_candidate_steps_down_if_application_stays_down(
    quorum: FakeQuorum, tmp_path: Path, seen: tuple[Any, ...], returns: Any, states: list[str]
) -> None:
    async with living(quorum, tmp_path) as life:
        for event in seen:
            life.candidate.handle(event)
        await asyncio.sleep(4)
        before = life.view.state
        if returns is not None:
            life.candidate.handle(returns)
        await asyncio.sleep(3)
        assert [before, life.view.state] == states


@pytest.mark.parametrize("sign", [PortChecked, LockChecked])
@pytest.mark.parametrize(("returns", "promised_ms", "released_ms"), [(False, 3_000, 8_400), (True, 28_370, 29_370)])
async def test_h23_new_leader_reports_short_deadline_while_its_application_is_down(
    quorum: FakeQuorum, tmp_path: Path, sign: Any, returns: bool, promised_ms: int, released_ms: int
) -> None:
    """With a full-length deadline, a transfer to a crash-looping pod would stop all work for a whole lease duration.

    If the application stays down, the sidecar steps down at its first periodic check after 5 s.
    """
    releases = _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path) as life:
        life.candidate.handle(sign(True))
        life.candidate.handle(sign(False))
        await asyncio.sleep(1)
        if returns:
            life.candidate.handle(sign(True))
        assert life.view.document().remaining_ms == pytest.approx(promised_ms, abs=1)
        if returns:
            life.candidate.step_down("", "asked")
        await asyncio.sleep(29)
        assert releases[:1] == [released_ms]


async def test_application_that_listens_only_while_leading_gets_the_full_lease_time_after_a_crash(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The application might not open its port until enough lease time remains to complete a job."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        life.candidate.handle(PortChecked(True))
        life.candidate.handle(PortChecked(False))
        await life.has_said("elected", 2)
        assert life.view.document().remaining_ms > 29_000


async def test_application_that_listens_only_while_leading_is_not_marked_unready(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    async with living(quorum, tmp_path, duration="3s") as life:
        life.candidate.handle(PortChecked(False))
        await asyncio.sleep(10)
        assert life.view.document().token == 1
        life.candidate.handle(PortChecked(True))
        life.candidate.step_down("", "asked")
        life.candidate.handle(PortChecked(False))
        await life.has_said("elected", 2)
    assert [one.is_unready for _, one in quorum.log if isinstance(one, wire.AcquireRequest)] == [False, False]


async def test_requested_successor_is_preserved_when_application_releases_lease_early(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The application acknowledges a step-down request by releasing the lease during the grace period."""
    async with living(quorum, tmp_path, grace_s=5) as life:
        await settle()
        quorum.nodes[0].push(wire.StepDownRequested(NAME, records(tmp_path)[0].nonce, "pod-b"))
        await settle()
        names(life.view.reason, "pod-b")
        await life.release()
        assert (await quorum.received(wire.ReleaseRequest)).successor == "pod-b"


@pytest.mark.parametrize("duration_s", [0.3, 3])
async def test_h18_nonce_file_is_updated_once_per_renewal(
    quorum: FakeQuorum, tmp_path: Path, duration_s: float
) -> None:
    """The recorded expiry must match the lease's validity (R6)."""
    async with living(quorum, tmp_path, duration=f"{duration_s}s") as life:
        await asyncio.sleep(duration_s / 10)
        waits = life.brief_waits
        for renewals in range(5):
            assert records(tmp_path)[0].remaining_ms(clock()) == pytest.approx(life.view.remaining_ms())
            assert life.refreshed == ["waiting", *["leading"] * renewals]
            await asyncio.sleep(duration_s / 3)
        assert life.brief_waits == waits, "a renewal must not wait for the disk"


async def test_leader_at_rest_publishes_each_renewal_at_once_and_never_polls(
    quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with living(quorum, tmp_path, duration="3s") as life:
        await life.has_said("elected")
        await settle()
        handled: list[Event] = []
        handle = life.candidate.handle
        monkeypatch.setattr(life.candidate, "handle", lambda event: (handled.append(event), handle(event)))
        for _ in range(350):
            await asyncio.sleep(0.01)
            await settle()
            assert records(tmp_path)[0].remaining_ms(clock()) == pytest.approx(life.view.remaining_ms())
        assert handled == [TermRenewed()] * 3


async def test_leader_extends_a_limited_deadline_between_renewals(quorum: FakeQuorum, tmp_path: Path) -> None:
    async with living(quorum, tmp_path, max_remaining_s=1) as life:
        await asyncio.sleep(1.1)
        before = len(life.refreshed)
        await asyncio.sleep(2)
        assert life.refreshed[before:] == ["leading"] * 10


async def test_leader_publishes_the_renewal_that_moves_its_lease_to_a_new_connection(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    async with living(quorum, tmp_path) as life:
        await asyncio.sleep(5.5)
        quorum.nodes[0].answers[wire.KeepAlive] = quorum.nodes[0].answers[wire.ResumeRequest] = lambda *_: None
        before_ms = life.view.remaining_ms()
        quorum.nodes[0].cut()
        await asyncio.sleep(0.3)
        assert life.view.remaining_ms() > before_ms
        assert records(tmp_path)[0].remaining_ms(clock()) == pytest.approx(life.view.remaining_ms())


async def test_leader_whose_deadline_is_not_limited_still_steps_down_if_its_application_stays_down(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    async with living(quorum, tmp_path, duration="3s") as life:
        life.candidate.handle(PortChecked(True))
        life.candidate.handle(PortChecked(False))
        await life.has_said("elected")
        await asyncio.sleep(START_MS / 1000 + life.candidate.pulse_s())
        assert life.view.state == "stepping_down"


@pytest.mark.parametrize("sign", [PortChecked, LockChecked])
async def test_leader_at_rest_stops_leading_as_soon_as_its_application_has_crashed(
    quorum: FakeQuorum, tmp_path: Path, sign: Any
) -> None:
    async with living(quorum, tmp_path, duration="3s") as life:
        life.candidate.handle(sign(True))
        await asyncio.sleep(10.3)
        releases = _times(quorum, wire.ReleaseRequest)
        due_ms = elapsed_ms() + (life.view.remaining_ms() if sign is PortChecked else 0)
        life.candidate.handle(sign(False))
        assert not life.view.is_leader()
        await asyncio.sleep(4)
        assert releases[:1] == [pytest.approx(due_ms, abs=1)]


@pytest.mark.parametrize(("max_remaining_s", "expected"), [(1, [2_000]), (4, [4_000]), (FOREVER, [])])
async def test_h23_sidecar_gives_the_application_time_to_stop_before_releasing_a_lost_lease(
    quorum: FakeQuorum, tmp_path: Path, max_remaining_s: float, expected: list[int]
) -> None:
    """The sidecar waits for both the published deadline and the grace period.

    If the deadline covers the whole validity period, the lease expires instead of being released (R6).
    """
    asks, releases = _times(quorum, wire.AcquireRequest), _times(quorum, wire.ReleaseRequest)
    async with living(quorum, tmp_path, grace_s=2, max_remaining_s=max_remaining_s) as life:
        await settle()
        quorum.nodes[0].answers[wire.AcquireRequest] = lambda *_: asks.append(elapsed_ms())
        life.view.lost = 4
        quorum.nodes[0].connections[0].end(records(tmp_path)[0].nonce, "revoked", NAME)
        await settle()
        assert (life.view.reason, life.view.lost, records(tmp_path)) == ("revoked", 5, [])
        await asyncio.sleep(7)
        assert (asks[:2], releases) == ([0, 50], expected)


@pytest.mark.parametrize(
    ("duration", "problem"), [("30s", said.RELEASE_UNCONFIRMED), ("never", said.TIMED_OUT)], ids=["30s", "never"]
)
async def test_sidecar_saves_an_unacknowledged_release_request_for_retry_after_a_restart(
    quorum: FakeQuorum, tmp_path: Path, duration: str, problem: str
) -> None:
    quorum.nodes[0].silent.add(wire.ReleaseRequest)
    async with living(quorum, tmp_path, duration=duration) as life:
        await settle()
        released = await life.release()
        assert released is not None
        names(released.problem, problem)
        assert _marks(tmp_path) == [0]
        term = inherited(records(tmp_path)[0]).term
        assert await life.candidate.releases.outcome(term) == "", "a finished attempt must be forgotten"


async def test_h18_late_reply_to_a_release_request_does_not_erase_the_newly_saved_lease(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The candidate is reelected before the reply to its release request arrives (R6)."""

    def answer_late(connection: FakeConnection, message: wire.ReleaseRequest) -> None:
        quorum.lease(NAME).holder = None
        connection.end(message.nonce, "released", NAME)
        quorum.grant_next(NAME)
        asyncio.get_running_loop().call_later(1.5, connection.push, wire.Done(message.request, 1))

    quorum.nodes[0].answers[wire.ReleaseRequest] = answer_late
    _inherit(quorum, tmp_path, 5_000, work_s=0)
    async with living(quorum, tmp_path) as life:
        await asyncio.sleep(2)
        assert [record.term for record in records(tmp_path)] == [2]
        await life.release()
        assert [record.term for record in records(tmp_path)] == [3]


async def test_h21_sidecar_reports_an_error_if_it_cannot_verify_that_the_lease_was_released(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    _times(quorum, wire.VerifyRequest, refusals=1)
    async with living(quorum, tmp_path) as life:
        names(await life.candidate.releases.confirm(Released(1, False, 30, "")), "not today")
        quorum.nodes[0].silent.add(wire.VerifyRequest)
        assert await life.candidate.releases.confirm(Released(1, False, 30, ""))
        assert elapsed_ms() == 2_000


@pytest.mark.parametrize(("duration", "marks"), [("30s", []), ("never", [FOREVER])])
async def test_h23_exiting_sidecar_marks_a_lease_for_later_release_only_if_it_is_permanent(
    quorum: FakeQuorum, tmp_path: Path, duration: str, marks: list[float]
) -> None:
    """The application outlives the sidecar, so the next sidecar must confirm that the application has stopped (R6)."""
    async with living(quorum, tmp_path, duration=duration, grace_s=2) as life:
        await settle()
        await life.candidate.retire(False)
        assert (life.view.state, _marks(tmp_path)) == ("stopped", marks)
        await life.task
        assert (life.view.state, life.view.reason, elapsed_ms()) == ("stopped", TOLD_TO_STOP, 0)


@pytest.mark.parametrize("is_shutdown", [True, False])
@pytest.mark.parametrize(
    ("own", "declared", "successor", "at_ms"),
    [
        ("lowest-ordinal", "None", "db-2", 0),
        ("lowest-ordinal", "Priority", "", 0),
        ("lowest-ordinal", "unknown lease", "", 0),
        ("lowest-ordinal", "no answer", "", 300),
        ("newest-replicaset", "None", "", 0),
        ("none", "no answer", "", 0),
    ],
)
async def test_sidecar_picks_ready_successor_unless_lease_declares_preference(
    quorum: FakeQuorum, tmp_path: Path, own: str, declared: str, successor: str, at_ms: int, is_shutdown: bool
) -> None:
    """If the node does not return the list of candidates, the sidecar waits only 300 ms before releasing the lease."""
    info = wire.LeaseInfo(NAME, "held", None, 1, None, None, 0, ("db-3", "db-1", "db-2"), declared, ("db-1",))
    node, found = quorum.nodes[0], () if declared == "unknown lease" else (info,)
    node.answers[wire.GetRequest] = lambda connection, message: connection.push(wire.Leases(message.request, found))
    if declared == "no answer":
        node.silent.add(wire.GetRequest)
    async with living(quorum, tmp_path, grace_s=0, successor_preference=own, max_remaining_s=1) as life:
        await settle()
        if is_shutdown:
            await life.candidate.retire(True)
        else:
            life.candidate.step_down("", "asked")
            at_ms += 1_000
        assert ((await quorum.received(wire.ReleaseRequest)).successor, elapsed_ms()) == (successor, at_ms)


# --- campaigning -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("chance", "first_ms"), [(0.0, 125), (1.0, 250)])
async def test_retry_backoff_doubles_up_to_limit_and_resets_after_election(
    quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, chance: float, first_ms: int
) -> None:
    monkeypatch.setattr(random, "random", lambda: chance)
    asks = _times(quorum, wire.AcquireRequest, refusals=6)
    async with living(quorum, tmp_path) as life:
        await settle()
        assert (life.view.state, life.view.reason) == ("waiting", "not today")
        await life.has_said("elected")
        assert asks == [first_ms * n for n in (0, 1, 3, 7, 15, 31, 51)]
        asks = _times(quorum, wire.AcquireRequest, refusals=1)
        await life.release()
        await life.has_said("elected", 2)
        assert asks[1] - asks[0] == first_ms


async def test_successful_health_check_does_not_restart_the_campaign(quorum: FakeQuorum, tmp_path: Path) -> None:
    """A waiting candidate must keep its place in the queue, and a leader must keep its lease."""
    quorum.take(NAME, OTHER)
    asks = _times(quorum, wire.AcquireRequest)
    async with living(quorum, tmp_path) as life:
        await settle()
        life.check_health("")
        await settle()
        assert (life.view.state, life.view.reason, life.candidate.is_free) == ("waiting", "", True)
        quorum.lease(NAME).holder = None
        quorum.grant_next(NAME)
        await settle()
        life.check_health("")
        assert (life.view.is_leader(), asks) == (True, [0])


@pytest.mark.parametrize("event", ["shutdown", "unhealthy", "lost"])
async def test_sidecar_does_not_lead_if_it_becomes_ineligible_just_as_the_lease_is_granted(
    quorum: FakeQuorum, tmp_path: Path, event: str
) -> None:
    """The sidecar shuts down, becomes unhealthy or loses the lease. In the first two cases, it releases the lease."""

    def grant(connection: FakeConnection, message: wire.AcquireRequest) -> None:
        quorum.nodes[0].answers.clear()
        connection.grant(message)
        if event == "shutdown":
            life.candidate.handle(TerminationStarted(has_drain=True))
        elif event == "unhealthy":
            life.check_health("status 503")
        else:
            connection.end(message.holder.nonce, "revoked", NAME)

    quorum.nodes[0].answers[wire.AcquireRequest] = grant
    async with living(quorum, tmp_path) as life:
        await settle()
        assert life.said == []
        if event != "lost":
            assert (await quorum.received(wire.ReleaseRequest)).successor == ""


# --- after a restart -------------------------------------------------------------------------------------------


async def test_h18_restarted_sidecar_resumes_lease_that_is_about_to_expire(quorum: FakeQuorum, tmp_path: Path) -> None:
    """Only 0.5 ms of validity remains, but the sidecar requests the full configured duration (R6)."""
    _inherit(quorum, tmp_path, 0.5)
    async with living(quorum, tmp_path) as life:
        await settle()
        assert (life.view.document().token, (await quorum.received(wire.AcquireRequest)).duration_ms) == (1, 30_000)
        await life.release()
        assert life.candidate.is_free
        await life.has_said("elected", 2)
        assert elapsed_ms() == 1_000


@pytest.mark.parametrize("is_lock_new", [False, True])
async def test_h23_restarted_sidecar_releases_the_lease_if_the_original_lock_file_is_unlocked(
    quorum: FakeQuorum, tmp_path: Path, is_lock_new: bool
) -> None:
    async with living(quorum, tmp_path) as life:
        life.candidate.handle(LockChecked(True))
        await life.has_said("elected")
    async with living(quorum, tmp_path, is_lock_new=is_lock_new) as life:
        life.candidate.handle(LockChecked(False))
        await settle()
        assert len(_releases(quorum)) == (0 if is_lock_new else 1)


@pytest.mark.parametrize("turns", range(8))
async def test_h23_lease_is_left_to_expire_if_the_application_crashes_as_the_lease_is_resumed(
    quorum: FakeQuorum, tmp_path: Path, turns: int
) -> None:
    """The lease has a lock delay. It is granted a few event loop iterations before the application's port closes."""
    _inherit(quorum, tmp_path, 20_000)
    quorum.lease(NAME).lock_delay_ms = 5_000
    node = quorum.nodes[0]
    node.silent.add(wire.AcquireRequest)
    async with living(quorum, tmp_path) as life:
        life.candidate.handle(PortChecked(True))
        request = await quorum.received(wire.AcquireRequest)
        node.connections[0].grant(request)
        for _ in range(turns):
            await asyncio.sleep(0)
        life.candidate.handle(PortChecked(False))
        await asyncio.sleep(11)
        dropped = {nonce for _, one in quorum.log if isinstance(one, wire.KeepAlive) for nonce in one.dropped}
        assert (dropped, _releases(quorum)) == ({NONCE}, [])


async def test_h23_sidecar_honors_a_deadline_that_it_published_before_restarting(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    _inherit(quorum, tmp_path, 20_000)
    async with living(quorum, tmp_path, max_remaining_s=1) as life:
        await settle()
        life.candidate.step_down("", "asked")
        await quorum.received(wire.ReleaseRequest)
        assert elapsed_ms() >= 20_000


@pytest.mark.parametrize(("limits_s", "waits_ms"), [((3, 3), 3_000), ((9, 1), 9_000), ((9, 1, 1), 9_000)])
async def test_h23_handover_waits_for_the_longest_deadline_published_across_restarts(
    quorum: FakeQuorum, tmp_path: Path, limits_s: tuple[int, ...], waits_ms: int
) -> None:
    for limit_s in limits_s[:-1]:
        async with living(quorum, tmp_path, max_remaining_s=limit_s) as life:
            await life.has_said("elected")
    async with living(quorum, tmp_path, max_remaining_s=limits_s[-1]) as life:
        await life.has_said("elected")
        assert life.view.document().token == 1
        life.candidate.step_down("", "asked")
        await quorum.received(wire.ReleaseRequest)
        assert elapsed_ms() == waits_ms


async def test_h23_max_remaining_option_does_not_apply_to_permanent_lock(quorum: FakeQuorum, tmp_path: Path) -> None:
    async with living(quorum, tmp_path, duration="never", max_remaining_s=1) as life:
        await settle()
        assert life.view.document().remaining_ms is None
        life.candidate.step_down("", "asked")
        await asyncio.sleep(100)
        assert (life.view.state, _releases(quorum)) == ("stepping_down", [])


async def test_h23_sidecar_upgraded_during_a_step_down_does_not_release_the_lease(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """Nonce files written by older versions contain only the grace period, not the published deadline (R6)."""
    _inherit(quorum, tmp_path, 20_000, work_s=2)
    path = tmp_path / "shop_billing.nonce"
    path.write_text(json.dumps({key: value for key, value in json.loads(path.read_text()).items() if key != "kind"}))
    async with living(quorum, tmp_path) as life:
        await asyncio.sleep(10)
        assert (life.candidate.is_free, _releases(quorum)) == (False, [])
        life.view.observe("pod-b", 2)
        await asyncio.sleep(2)
        assert (life.candidate.is_free, life.view.state, records(tmp_path)) == (True, "waiting", [])


async def test_restarted_sidecar_releases_lease_without_leading_if_application_is_unhealthy(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    _inherit(quorum, tmp_path, 5_000)
    async with living(quorum, tmp_path) as life:
        life.check_health("status 503")
        await asyncio.sleep(31)
        assert life.said == [("stopping", False, False), ("released", False, False)]
        assert (life.view.state, life.view.reason) == ("unhealthy", "status 503")
        assert (await quorum.received(wire.ReleaseRequest)).successor == ""


async def test_h18_restarted_sidecar_uses_a_new_nonce_if_its_saved_lease_expires(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """An expired nonce must not be used again, so the next request carries a new one (R6)."""
    _inherit(quorum, tmp_path, 5_000)
    quorum.take(NAME, OTHER)
    async with living(quorum, tmp_path) as life:
        request = await quorum.received(wire.AcquireRequest, 2)
        assert request.holder.nonce != NONCE
        assert (elapsed_ms(), records(tmp_path), life.refreshed) == (5_000, [], ["waiting"])
        assert not _releases(quorum), "the last renewal may be missing in the record"


async def test_h23_sidecar_waits_for_the_application_to_release_a_lock_that_cannot_be_resumed(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The lock is permanent. The application has only just stopped leading, and may still be working (R6)."""
    _inherit(quorum, tmp_path, FOREVER)
    _times(quorum, wire.AcquireRequest, refusals=1)
    async with living(quorum, tmp_path, duration="never", grace_s=2) as life:
        await asyncio.sleep(100)
        assert (_marks(tmp_path), life.view.state, _releases(quorum)) == ([FOREVER], "stepping_down", [])
        assert await life.release() == Released(1, True, None, "")
        assert (await quorum.received(wire.ReleaseRequest)).nonce == NONCE


async def test_h23_restarted_sidecar_retries_an_unfinished_release_with_backoff(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The sidecar stops retrying when a node replies that the term is no longer current (R6)."""
    _inherit(quorum, tmp_path, 5_000, work_s=2)
    quorum.take(NAME, OTHER)
    releases = _times(quorum, wire.ReleaseRequest, refusals=6)
    async with living(quorum, tmp_path):
        await asyncio.sleep(14)
        assert _marks(tmp_path) == [0]
        await asyncio.sleep(7)
        assert (releases, records(tmp_path)) == ([2_000, 2_250, 2_750, 3_750, 5_750, 9_750, 14_750], [])
        assert (await quorum.received(wire.ReleaseRequest, 7)).successor == ME


async def test_sidecar_releases_a_saved_lease_on_shutdown_if_the_application_has_exited(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """No node acknowledges the release, so it is recorded on disk for the next sidecar to retry immediately."""
    _inherit(quorum, tmp_path, FOREVER)
    quorum.nodes[0].silent |= {wire.AcquireRequest, wire.ReleaseRequest}
    async with living(quorum, tmp_path, duration="never") as life:
        await settle()
        await life.candidate.retire(True)
        release = await quorum.received(wire.ReleaseRequest)
        assert (release.nonce, release.successor, _marks(tmp_path)) == (NONCE, "", [0])


@pytest.mark.parametrize("is_granted", [True, False])
async def test_h23_sidecar_does_not_release_a_saved_lease_on_shutdown_if_the_application_is_running(
    quorum: FakeQuorum, tmp_path: Path, is_granted: bool
) -> None:
    """The previous sidecar process published a deadline 20 s in the future (R6).

    The sidecar must send neither a release nor a final cancellation, which would also free the lease.
    """
    _inherit(quorum, tmp_path, 20_000)
    node = quorum.nodes[0]
    node.silent.add(wire.AcquireRequest)
    async with living(quorum, tmp_path, grace_s=2) as life:
        await settle()
        node.cut()
        request = await quorum.received(wire.AcquireRequest, 2)
        await life.candidate.retire(False)
        if is_granted:
            node.connections[0].grant(request)
        await settle()
        assert (life.said, _marks(tmp_path), life.view.state) == ([], [], "stopped")
    await settle()
    assert not _releases(quorum)


async def test_candidate_logs_a_repeated_refusal_once(
    quorum: FakeQuorum, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    times = _times(quorum, wire.AcquireRequest, refusals=5)
    async with living(quorum, tmp_path):
        await asyncio.sleep(20)
    assert (len(times), sum("not today" in message for message in caplog.messages)) == (6, 1)
