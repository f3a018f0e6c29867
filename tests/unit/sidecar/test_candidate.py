"""Tests of the order in which ``sidecar/candidate.py`` reports, records and releases a lease.

The tests use a real candidate, client and state directory, with a fake quorum (``support.fakenode``) and virtual time.
"""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from leaderlease.client.core.clock import Instant
from leaderlease.paxos.lease import Holder
from leaderlease.sidecar.candidate import inherited
from leaderlease.sidecar.lease.events import TerminationStarted
from leaderlease.wire import session as wire
from support import messages as said
from support.candidates import ME, NAME, living, records
from support.fakenode import FakeQuorum
from support.virtual_time import clock, settle


def _releases(quorum: FakeQuorum) -> int:
    return sum(isinstance(message, wire.ReleaseRequest) for _, message in quorum.log)


async def test_h18_nonce_file_is_updated_before_each_leadership_change_is_reported(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """No matter when the sidecar crashes, it must not resume a lease that it has already reported as lost (R6)."""
    async with living(quorum, tmp_path) as life:
        assert await life.has_said("elected") == ("elected", True, True)
        life.candidate.step_down("", "asked")
        assert await life.has_said("stopping") == ("stopping", False, False)
        assert await life.has_said("released") == ("released", False, False)
        assert await life.has_said("elected", 2) == ("elected", True, True)
        lease = life.view.lease
        assert lease is not None
        quorum.nodes[0].push(wire.Lost(NAME, lease.nonce, "another holder has it"))
        assert await life.has_said("lost") == ("lost", False, False)


async def test_h23_sidecar_stops_reporting_leadership_before_releasing_lease(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """Another candidate can be elected as soon as a node receives the release request (R6)."""
    leading: list[bool] = []
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        node = quorum.nodes[0]

        def release(connection: Any, message: wire.ReleaseRequest) -> None:
            leading.append(life.view.is_leader())
            connection.answer(message)

        node.answers[wire.ReleaseRequest] = release
        released = await life.release()
        assert released is not None
        assert (released.term, released.problem) == (1, "")
    assert leading == [False]


async def test_h23_lease_is_not_released_on_shutdown_while_application_is_running(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The application may still be working, so the sidecar stops leading and lets the lease expire (R6)."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        await life.candidate.retire(False)
        assert life.said[-1] == ("stopped", False, False)
        assert quorum.lease(NAME).holder is not None
        assert _releases(quorum) == 0


async def test_h23_terminating_sidecar_releases_lease_after_application_exits(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        await life.candidate.retire(True)
        await life.task
        assert quorum.lease(NAME).holder is None
        assert life.view.state == "stopped"


async def _leave_a_nonce(quorum: FakeQuorum, directory: Path) -> str:
    """Acquire the lease, simulate a crash that leaves the nonce on disk, and return the nonce."""
    async with living(quorum, directory) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        return life.view.lease.nonce


async def test_h18_restarted_sidecar_resumes_lease_with_same_nonce_and_term(quorum: FakeQuorum, tmp_path: Path) -> None:
    """The quorum must confirm the recorded nonce and term before the sidecar leads again (R7)."""
    nonce = await _leave_a_nonce(quorum, tmp_path)
    async with living(quorum, tmp_path) as life:
        assert await life.has_said("elected") == ("elected", True, True)
        assert life.view.lease is not None
        assert (life.view.lease.nonce, life.view.lease.term) == (nonce, 1)


async def test_h18_restarted_sidecar_does_not_reuse_its_nonce_for_a_new_term(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """Another pod held the lease in the meantime, so the sidecar releases its grant and uses a new nonce (R6, R7)."""
    nonce = await _leave_a_nonce(quorum, tmp_path)
    quorum.take(NAME, Holder("pod-b", "", "b" * 32))
    quorum.lease(NAME).holder = None
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        assert life.view.lease.nonce != nonce
        assert life.view.lease.term == 4, "term 3 was granted to the old nonce, and was released"


async def test_h18_saved_nonce_is_discarded_if_lease_expires_before_it_is_resumed(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The machine is suspended while the request is in flight, and wakes up after the saved lease has expired (R6)."""
    nonce = await _leave_a_nonce(quorum, tmp_path)
    asked = len(quorum.log)

    def slept() -> Instant:
        has_asked = any(isinstance(message, wire.AcquireRequest) for _, message in quorum.log[asked:])
        now = clock()
        return Instant(now.boot_ms + 31_000 * has_asked, now.raw_ms)

    async with living(quorum, tmp_path) as life:
        life.candidate._clock = slept
        await settle()
        sent = [message for _, message in quorum.log[asked:]]
        assert [one.holder.nonce == nonce for one in sent if isinstance(one, wire.AcquireRequest)] == [True, False]
        assert any(isinstance(one, wire.KeepAlive) and nonce in one.dropped for one in sent)
        assert not any(isinstance(one, wire.ReleaseRequest) for one in sent)
        assert life.view.lease is None


async def test_sidecar_campaigns_and_leads_only_while_application_is_healthy(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The application counts as unhealthy until the first health check result arrives."""
    async with living(quorum, tmp_path, is_checked=True) as life:
        await settle()
        assert life.view.state == "unhealthy"
        assert not [message for _, message in quorum.log if isinstance(message, wire.AcquireRequest)]
        life.check_health("")
        assert await life.has_said("elected") == ("elected", True, True)
        life.check_health("connection refused")
        assert await life.has_said("stopping") == ("stopping", False, False)
        await life.has_said("released")
        assert life.view.lease is None
        await quorum.received(wire.ReleaseRequest)
        assert quorum.lease(NAME).holder is None


async def test_h23_sidecar_checks_with_a_majority_that_the_lease_was_released(
    quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A release is incomplete if no node replied, or if a majority still reports the term as current (H21)."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        released = await life.release()
        assert released is not None
        node = quorum.nodes[0]
        for is_current, expected in ((True, said.STILL_GUARDED), (False, "")):
            node.answers[wire.VerifyRequest] = lambda connection, message, is_current=is_current: connection.push(
                wire.Verified(message.request, is_current, 1)
            )
            assert await life.candidate.releases.confirm(released) == expected
        assert await life.candidate.releases.confirm(released._replace(problem="no node")) == "no node"


async def test_h23_sidecar_stops_leading_before_it_hands_over_the_lease(quorum: FakeQuorum, tmp_path: Path) -> None:
    """When asked to step down, the sidecar must stop reporting leadership before the lease becomes free (R6)."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        quorum.nodes[0].push(wire.StepDownRequested(NAME, life.view.lease.nonce, "pod-b"))
        assert await life.has_said("stopping") == ("stopping", False, False)
        release = await quorum.received(wire.ReleaseRequest)
        assert release.successor == "pod-b"


@pytest.mark.parametrize("why", ["it ends", "unhealthy"])
async def test_h23_pending_acquire_is_cancelled_on_shutdown_or_failed_health_check(
    quorum: FakeQuorum, tmp_path: Path, why: str
) -> None:
    quorum.take(NAME, Holder("pod-b", "", "b" * 32))
    async with living(quorum, tmp_path) as life:
        await quorum.received(wire.AcquireRequest)
        if why == "it ends":
            life.candidate.handle(TerminationStarted(has_drain=True))
        else:
            life.check_health("connection refused")
        await quorum.received(wire.CancelRequest)
        assert life.said == []


async def test_h23_lease_is_not_released_if_sidecar_shuts_down_during_grace_period(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """The application may still be working when the sidecar exits in the middle of a step-down (R6)."""
    async with living(quorum, tmp_path, grace_s=30.0) as life:
        await life.has_said("elected")
        life.candidate.step_down("", "asked")
        await life.candidate.retire(False)
        assert life.said[-1] == ("stopped", False, False)
        assert quorum.lease(NAME).holder is not None
        assert _releases(quorum) == 0


async def test_h23_lease_is_released_during_grace_period_if_application_exited(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """Waiting is unnecessary once the drain check shows that the application has exited (R6)."""
    async with living(quorum, tmp_path, grace_s=30.0) as life:
        await life.has_said("elected")
        life.candidate.step_down("", "asked")
        await life.candidate.retire(True)
        assert quorum.lease(NAME).holder is None


async def test_h18_nonce_file_is_kept_until_release_request_is_acknowledged(quorum: FakeQuorum, tmp_path: Path) -> None:
    """The release is recorded in the nonce file before it is sent, so that a restarted sidecar can retry it (R6)."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        node = quorum.nodes[0]
        node.silent.add(wire.ReleaseRequest)
        releasing = asyncio.create_task(life.release())
        released = await quorum.received(wire.ReleaseRequest)
        (record,) = records(tmp_path)
        assert (record.nonce, record.is_released) == (released.nonce, True)
        releasing.cancel()
    quorum.log.clear()
    node.silent.clear()
    async with living(quorum, tmp_path) as life:
        again = await quorum.received(wire.ReleaseRequest)
        assert (again.nonce, again.is_holder, again.successor) == (released.nonce, True, ME)
        await life.has_said("elected")
        assert life.view.lease is not None
        assert life.view.lease.nonce != released.nonce
        assert [record.nonce for record in records(tmp_path)] == [life.view.lease.nonce]


@pytest.mark.parametrize("has_ended", [True, False])
async def test_h18_sidecar_keeps_the_record_of_its_permanent_lock_if_no_node_responds(
    quorum: FakeQuorum, tmp_path: Path, has_ended: bool
) -> None:
    """The sidecar is killed and restarted, and then shuts down before any node answers its lock request (R6)."""
    async with living(quorum, tmp_path, duration="never") as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        nonce = life.view.lease.nonce
    node = quorum.nodes[0]
    node.silent |= {wire.AcquireRequest, wire.ReleaseRequest}
    quorum.log.clear()
    async with living(quorum, tmp_path, duration="never") as life:
        await quorum.received(wire.AcquireRequest)
        assert not life.candidate.is_free
        ending = asyncio.create_task(life.candidate.retire(has_ended))
        if has_ended:
            await quorum.received(wire.ReleaseRequest)
            ending.cancel()
        await asyncio.wait({ending})
        assert [(record.nonce, record.is_released) for record in records(tmp_path)] == [(nonce, True)]
        assert inherited(records(tmp_path)[0]).work_ms == (0 if has_ended else float("inf"))


async def test_h23_sidecar_releases_a_lease_that_it_cannot_renew(quorum: FakeQuorum, tmp_path: Path) -> None:
    """The sidecar lets the application work for at most 1 s after each status check.

    It can then release the lease safely, so other candidates need not wait 30 s for the lease to expire (R6).
    """
    node = quorum.nodes[0]

    def grant(connection: Any, message: wire.AcquireRequest) -> None:
        connection.grant(message, renew_deadline_ms=100)

    node.answers[wire.AcquireRequest] = grant
    node.silent |= {wire.KeepAlive, wire.ResumeRequest}
    async with living(quorum, tmp_path, max_remaining_s=1) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        nonce = life.view.lease.nonce
        node.silent.add(wire.AcquireRequest)
        assert await life.has_said("lost") == ("lost", False, False)
        release = await quorum.received(wire.ReleaseRequest)
        assert (release.nonce, release.is_holder) == (nonce, True)


async def test_h23_sidecar_saves_a_raised_deadline_limit_before_it_resumes_the_lease(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """``--max-remaining`` limits how far in the future the application's deadline can be.

    If the new limit were saved later and the write hung, a restarted sidecar would not honor the longer deadlines.
    """
    async with living(quorum, tmp_path, max_remaining_s=1.0) as life:
        await life.has_said("elected")
    for limit_s in (5.0, 2.0):
        async with living(quorum, tmp_path, max_remaining_s=limit_s):
            assert [record.horizon_ms for record in records(tmp_path)] == [5_000]
