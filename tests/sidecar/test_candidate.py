"""One lease of the sidecar (``sidecar/candidate.py``): what it says and writes down, in which order, what it lets go.

The candidate, its client and its directory are the real ones; the quorum is ``support.fakenode``, and time is virtual.
"""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from leaderlease.client.core.clock import Instant
from leaderlease.paxos.lease import Holder
from leaderlease.sidecar.lease.events import TerminationStarted
from leaderlease.wire import session as wire
from support import messages as said
from support.candidates import ME, NAME, living, records
from support.fakenode import FakeQuorum
from support.virtual_time import clock, settle


def _releases(quorum: FakeQuorum) -> int:
    return sum(isinstance(message, wire.ReleaseRequest) for _, message in quorum.log)


async def test_h18_a_nonce_is_written_before_it_leads_and_erased_before_it_stops(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """R6: whenever this process ends, a nonce on disk is one that was never said to be lost."""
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


async def test_h23_it_stops_leading_before_the_release_leaves(quorum: FakeQuorum, tmp_path: Path) -> None:
    """R6: at the moment at which a node hears of the release, nobody is told here that this process leads."""
    leading: list[bool] = []
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        node = quorum.nodes[0]

        def release(connection: Any, message: wire.ReleaseRequest) -> None:
            leading.append(life.view.is_leader())
            connection.answer(message)

        node.answers[wire.ReleaseRequest] = release
        released = await life.candidate.release()
        assert released is not None
        assert (released.term, released.problem) == (1, "")
    assert leading == [False]


async def test_h23_a_holder_whose_application_did_not_end_is_left_to_expire(quorum: FakeQuorum, tmp_path: Path) -> None:
    """R6: the work may go on, so nobody else may begin: no release leaves, and this process stops leading."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        await life.candidate.retire(False)
        assert life.said[-1] == ("stopped", False, False)
        assert quorum.lease(NAME).holder is not None
        assert _releases(quorum) == 0


async def test_a_holder_whose_application_has_ended_lets_go_for_good(quorum: FakeQuorum, tmp_path: Path) -> None:
    """H23: the work is over."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        await life.candidate.retire(True)
        await life.task
        assert quorum.lease(NAME).holder is None
        assert life.view.state == "stopped"


async def _leave_a_nonce(quorum: FakeQuorum, directory: Path) -> str:
    """Lead, and be killed: the nonce stays on disk."""
    async with living(quorum, directory) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        return life.view.lease.nonce


async def test_h18_a_restart_goes_on_with_the_same_nonce_and_term(quorum: FakeQuorum, tmp_path: Path) -> None:
    """R7: the quorum confirms both."""
    nonce = await _leave_a_nonce(quorum, tmp_path)
    async with living(quorum, tmp_path) as life:
        assert await life.has_said("elected") == ("elected", True, True)
        assert life.view.lease is not None
        assert (life.view.lease.nonce, life.view.lease.term) == (nonce, 1)


async def test_h18_a_nonce_that_was_inherited_takes_no_other_term(quorum: FakeQuorum, tmp_path: Path) -> None:
    """R6, R7: somebody else held in between: the grant is released, and a new nonce is drawn."""
    nonce = await _leave_a_nonce(quorum, tmp_path)
    quorum.take(NAME, Holder("pod-b", "", "b" * 32))
    quorum.lease(NAME).holder = None
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        assert life.view.lease.nonce != nonce
        assert life.view.lease.term == 4, "term 3 was granted to the old nonce, and was released"


async def test_h18_a_nonce_that_was_inherited_does_not_go_on_after_its_end(quorum: FakeQuorum, tmp_path: Path) -> None:
    """R6: the machine slept while the quorum said yes; what an earlier process believed has ended meanwhile."""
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


async def test_an_unhealthy_application_is_no_candidate_and_no_leader(quorum: FakeQuorum, tmp_path: Path) -> None:
    """Its gate has said nothing yet: it does not ask; healthy, it leads; unhealthy, it steps down and lets go."""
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


async def test_h23_a_release_that_a_majority_does_not_confirm_is_not_called_done(
    quorum: FakeQuorum, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """H21: the node said "done", and a majority still guards the term; or nobody answered at all."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        released = await life.candidate.release()
        assert released is not None
        node = quorum.nodes[0]
        for is_current, expected in ((True, said.STILL_GUARDED), (False, "")):
            node.answers[wire.VerifyRequest] = lambda connection, message, is_current=is_current: connection.push(
                wire.Verified(message.request, is_current, 1)
            )
            assert await life.candidate.releases.confirm(released) == expected
        assert await life.candidate.releases.confirm(released._replace(problem="no node")) == "no node"


async def test_h23_a_holder_that_is_asked_to_step_down_stops_leading_and_lets_go(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """R6: whoever asks, by way of the quorum: first it does not lead any more, then the lease is free."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        quorum.nodes[0].push(wire.StepDownRequested(NAME, life.view.lease.nonce, "pod-b"))
        assert await life.has_said("stopping") == ("stopping", False, False)
        release = await quorum.received(wire.ReleaseRequest)
        assert release.successor == "pod-b"


@pytest.mark.parametrize("why", ["it ends", "unhealthy"])
async def test_a_grant_that_is_not_wanted_any_more_is_released(quorum: FakeQuorum, tmp_path: Path, why: str) -> None:
    """H23: the sidecar was told to end, or its application failed, while it waited: it never says that it leads."""
    quorum.take(NAME, Holder("pod-b", "", "b" * 32))
    async with living(quorum, tmp_path) as life:
        await quorum.received(wire.AcquireRequest)
        if why == "it ends":
            life.candidate.handle(TerminationStarted())
        else:
            life.check_health("connection refused")
        await quorum.received(wire.CancelRequest)
        assert life.said == []


async def test_h23_a_lease_is_not_released_while_its_work_has_its_grace(quorum: FakeQuorum, tmp_path: Path) -> None:
    """R6: it was asked to step down, and then the process ends: the application may still work."""
    async with living(quorum, tmp_path, grace_s=30.0) as life:
        await life.has_said("elected")
        life.candidate.step_down("", "asked")
        await life.candidate.retire(False)
        assert life.said[-1] == ("stopped", False, False)
        assert quorum.lease(NAME).holder is not None
        assert _releases(quorum) == 0


async def test_h23_a_lease_whose_work_has_ended_is_released_before_the_grace_is_over(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """R6: the check of the application said so."""
    async with living(quorum, tmp_path, grace_s=30.0) as life:
        await life.has_said("elected")
        life.candidate.step_down("", "asked")
        await life.candidate.retire(True)
        assert quorum.lease(NAME).holder is None


async def test_h18_a_record_stays_until_the_release_is_answered(quorum: FakeQuorum, tmp_path: Path) -> None:
    """R6: marked before the release leaves, erased when it is answered; the next process repeats it."""
    async with living(quorum, tmp_path) as life:
        await life.has_said("elected")
        node = quorum.nodes[0]
        node.silent.add(wire.ReleaseRequest)
        releasing = asyncio.create_task(life.candidate.release())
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
async def test_h18_a_lock_is_not_forgotten_when_no_node_answers_a_restart(
    quorum: FakeQuorum, tmp_path: Path, has_ended: bool
) -> None:
    """R6: killed with a lock without an end, started again, and told to end before any node has said a word."""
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
        assert records(tmp_path)[0].inherited().work_ms == (0 if has_ended else float("inf"))


async def test_h23_what_was_given_up_long_before_its_end_is_released_after_its_deadline(
    quorum: FakeQuorum, tmp_path: Path
) -> None:
    """R6: the application was promised one second, and nobody else could lead for the rest of 30 s."""
    node = quorum.nodes[0]

    def grant(connection: Any, message: wire.AcquireRequest) -> None:
        connection.grant(message, renew_deadline_ms=100)

    node.answers[wire.AcquireRequest] = grant
    node.silent.add(wire.KeepAlive)
    async with living(quorum, tmp_path, max_remaining_s=1) as life:
        await life.has_said("elected")
        assert life.view.lease is not None
        nonce = life.view.lease.nonce
        node.silent.add(wire.AcquireRequest)
        assert await life.has_said("lost") == ("lost", False, False)
        release = await quorum.received(wire.ReleaseRequest)
        assert (release.nonce, release.is_holder) == (nonce, True)


async def test_h23_a_higher_limit_is_recorded_before_the_term_is_resumed(quorum: FakeQuorum, tmp_path: Path) -> None:
    """A later write could hang, and the next process would not wait for the deadlines of this one."""
    async with living(quorum, tmp_path, max_remaining_s=1.0) as life:
        await life.has_said("elected")
    for limit_s in (5.0, 2.0):
        async with living(quorum, tmp_path, max_remaining_s=limit_s):
            assert [record.horizon_ms for record in records(tmp_path)] == [5_000]
