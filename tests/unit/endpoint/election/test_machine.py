"""The rules of the endpoint's election, one step at a time (L1 to L12, L21)."""

import math

import pytest
from msgspec.structs import replace

from leaderlease.conventions.endpoint import ANSWER_MAX_MS, Code, least_duration_s
from leaderlease.endpoint.election import effects, events, machine, records
from leaderlease.endpoint.election.checks import CLAIMANT_CHARS_MAX
from leaderlease.endpoint.election.state import ClaimPhase
from leaderlease.endpoint.messages import STATUS, Record, Refusal, Write
from leaderlease.wire.spec import Spec
from support.elections import CLOSED, GRACE_MS, OPEN, SERVED, START_UNIX_MS, TERM, Election, claimed
from support.refusals import names

RENEWAL = Write(holder="a", duration_s=15)
RELEASE = Write(holder="", duration_s=1)
VACANT = records.Reading(is_vacant=True, term=TERM)


def held(*, acquired_ms: float = 0, renewed_ms: float = 0) -> Record:
    """Return the Lease of the client ``a``. The times count from the start of the test."""
    acquired, renewed = START_UNIX_MS + acquired_ms, START_UNIX_MS + renewed_ms
    return Record(holder="a", duration_s=15, term=TERM, acquired_unix_ms=acquired, renewed_unix_ms=renewed)


# --- claims ------------------------------------------------------------------------------------------------------


def test_l2_claim_reads_the_declaration_acquires_reads_again_stores_and_renews() -> None:
    election = Election()
    request = election.write(RENEWAL)
    assert election.last == (effects.ReadDeclaration(1),)
    assert election.step(events.DeclarationRead(1, OPEN)) == (effects.Acquire(1, 16),)
    assert election.grant() == (effects.ReadDeclaration(1),)
    assert election.kinds(events.DeclarationRead(1, OPEN)) == [effects.Store, effects.Announce, effects.Renew]
    assert election.answers == {}
    election.step(events.Renewed(request))
    assert election.answers == {request: held()}


def test_l2_claim_continues_after_its_request_was_refused_for_taking_too_long() -> None:
    election = Election()
    request = election.write(RENEWAL)
    election.step(events.DeclarationRead(1, OPEN))
    election.wait(machine.WAIT_MS)
    assert election.code(request) is Code.NO_MAJORITY
    election.grant()
    assert election.kinds(events.DeclarationRead(1, OPEN)) == [effects.Store, effects.Announce]
    assert election.read().holder == "a"


def test_l2_denied_claim_leaves_the_endpoint_free() -> None:
    election = Election()
    request = election.write(RENEWAL)
    election.step(events.DeclarationRead(1, OPEN))
    denial = Refusal(Code.HELD_ELSEWHERE, "held")
    assert election.step(events.Failed(1, denial)) == (effects.Answer(request, denial),)
    election.write(Write(holder="b", duration_s=15))
    assert election.last == (effects.ReadDeclaration(2),)


@pytest.mark.parametrize("write", [RENEWAL, RELEASE, Write(holder="b", duration_s=15), Write(holder=None)])
def test_l2_every_write_is_refused_while_claiming_or_closing(write: Write) -> None:
    claiming, closing = Election(), claimed()
    claiming.write(RENEWAL)
    closing.write(RELEASE)
    for election in (claiming, closing):
        before = election.state
        assert election.code(election.write(write)) is Code.BUSY
        assert (election.state, len(election.last)) == (before, 1)


@pytest.mark.parametrize("write", [RELEASE, Write(holder=None, duration_s=15)])
def test_l2_write_that_names_nobody_claims_nothing(write: Write) -> None:
    election = Election()
    assert election.code(election.write(write)) is Code.NO_HOLDER
    assert election.state.phase is ClaimPhase.FREE


def test_l1_second_identity_cannot_use_the_term_of_the_claimant() -> None:
    election = claimed()
    before = election.state
    election.wait(1_000)
    request = election.write(Write(holder="b", duration_s=15, version=str(TERM)))
    assert election.code(request) is Code.OTHER_CLAIMANT
    assert election.state == before
    names(election.answers[request].message, "'a'", "'b'", "16s")


def test_l2_result_of_an_earlier_attempt_is_ignored() -> None:
    """A read that began before the grant must not count as the read after it."""
    election = Election()
    election.write(RENEWAL)
    election.step(events.DeclarationRead(1, OPEN))
    election.grant()
    election.step(events.Lost(1))
    election.write(RENEWAL)
    election.step(events.DeclarationRead(2, OPEN))
    election.grant()
    assert election.step(events.DeclarationRead(1, OPEN)) == ()
    assert election.state.phase is ClaimPhase.CLAIMING


# --- renewals ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("write", [RENEWAL, Write(holder=None), Write(holder=None, duration_s=15), Write(holder="a")])
def test_l3_write_is_accepted_only_after_its_own_renewal(write: Write) -> None:
    election = claimed()
    election.wait(2_000)
    first, second = election.write(write), election.write(write)
    assert election.last == (effects.Renew(second, machine.WAIT_MS),)
    assert election.kinds(events.Renewed(first)) == [effects.Store, effects.Answer]
    assert election.answers[first] == held(renewed_ms=2_000)
    assert second not in election.answers


@pytest.mark.parametrize(("remaining_ms", "is_accepted"), [(15_000, True), (14_999, False)])
def test_l3_write_is_accepted_only_if_the_lease_outlasts_its_duration(remaining_ms: int, is_accepted: bool) -> None:
    election = claimed()
    request = election.write(RENEWAL)
    election.remaining_ms = remaining_ms
    election.step(events.Renewed(request))
    assert election.code(request) is (None if is_accepted else Code.NO_MAJORITY)


def test_l3_accepted_write_changes_the_shown_duration() -> None:
    election = claimed()
    election.renew(Write(holder="a", duration_s=10))
    assert election.read().duration_s == 10


def test_l3_waiting_writes_are_bounded() -> None:
    election = claimed()
    requests = [election.write(RENEWAL) for _ in range(machine.PENDING_MAX + 1)]
    assert [one for one in requests if one in election.answers] == requests[-1:]
    assert election.code(requests[-1]) is Code.BUSY


def test_l11_write_is_refused_with_the_reason_before_half_a_second_has_passed() -> None:
    election = claimed()
    election.trouble = "2 of 3 members do not answer"
    request = election.write(RENEWAL)
    assert machine.due_ms(election.state) < election.now_ms + ANSWER_MAX_MS
    election.wait(machine.WAIT_MS - 1)
    assert request not in election.answers
    election.wait(1)
    assert election.code(request) is Code.NO_MAJORITY
    names(election.answers[request].message, election.trouble)
    assert election.state.phase is ClaimPhase.CLAIMED


def test_l11_renewal_that_is_seen_after_a_pause_accepts_nothing() -> None:
    """The client would count from this late answer, but L6 counts from the write."""
    election = claimed()
    request = election.write(RENEWAL)
    election.now_ms += 5_000
    election.step(events.Renewed(request))
    assert election.code(request) is Code.NO_MAJORITY


def test_l11_no_refusal_has_a_status_that_clients_retry() -> None:
    assert STATUS.keys() == set(Code)
    assert all(400 <= status < 429 for status in STATUS.values())


@pytest.mark.parametrize("write", [RENEWAL, RELEASE])
def test_l10_write_with_another_version_is_refused(write: Write) -> None:
    election = claimed()
    assert election.code(election.write(replace(write, version=str(TERM - 1)))) is Code.OUTDATED_VERSION
    assert election.state.phase is ClaimPhase.CLAIMED
    assert election.renew(replace(write, version=str(TERM))) is None


# --- releases ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("write", [RELEASE, Write(holder="", duration_s=15), Write(holder=None, duration_s=1)])
def test_l5_release_is_accepted_at_once_and_carried_out_after_the_grace_period(write: Write) -> None:
    election = claimed()
    waiting = election.write(RENEWAL)
    request = election.write(write)
    assert election.last[0] == effects.Erase()
    assert election.answers[request] == Record(holder="", duration_s=1, term=TERM)
    assert election.code(waiting) is Code.BUSY
    assert election.wait(GRACE_MS - 1) == []
    assert effects.Release in election.wait(1)
    assert (election.state.phase, machine.due_ms(election.state)) == (ClaimPhase.FREE, math.inf)


def test_l5_patch_that_keeps_a_duration_of_one_second_is_a_renewal() -> None:
    election = claimed(asked_s=1)
    assert election.renew(Write(holder=None, duration_s=1)) is None
    assert election.state.phase is ClaimPhase.CLAIMED


def test_l5_claimant_that_lowers_its_duration_to_one_second_keeps_the_lease() -> None:
    election = claimed()
    assert election.renew(Write(holder="a", duration_s=1)) is None
    assert election.state.phase is ClaimPhase.CLAIMED


def test_l6_lease_is_released_after_the_granted_duration_without_a_write() -> None:
    election = claimed()
    election.wait(5_000)
    election.renew(RENEWAL)
    assert election.wait(15_999) == []
    assert election.wait(1) == [effects.Erase, effects.Release]


@pytest.mark.parametrize("write", [RENEWAL, replace(RENEWAL, version="1")])
def test_l6_refused_write_of_the_claimant_also_keeps_the_lease(write: Write) -> None:
    election = claimed()
    election.wait(10_000)
    election.write(write)
    assert effects.Release not in election.wait(15_999)


def test_l6_write_that_can_never_be_accepted_does_not_keep_the_lease() -> None:
    election = claimed()
    election.wait(10_000)
    election.write(Write(holder="a", duration_s=60))
    assert effects.Release in election.wait(6_000)


def test_l6_silence_counts_from_the_end_of_a_slow_claim() -> None:
    election = Election(is_sealed=False)
    election.write(RENEWAL)
    election.step(events.DeclarationRead(1, CLOSED))
    election.wait(3_000)
    election.grant()
    assert effects.Release not in election.wait(15_999)


@pytest.mark.parametrize("is_closing", [False, True])
def test_l4_lost_lease_is_not_released(is_closing: bool) -> None:
    election = claimed()
    election.write(RELEASE if is_closing else RENEWAL)
    assert effects.Release not in election.kinds(events.Lost(1))
    assert effects.Erase() in election.last
    assert (election.state.phase, election.wait(60_000)) == (ClaimPhase.FREE, [])


# --- exit and restart --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("grace_ms", "wait_ms"), [(0, 2_800), (GRACE_MS, 2_800), (5_000, 5_000)])
def test_l8_exit_releases_only_after_the_kubelet_would_have_killed_the_program(grace_ms: int, wait_ms: int) -> None:
    election = claimed()
    election.settings = replace(election.settings, grace_ms=grace_ms)
    assert election.kinds(events.ProgramEnded()) == [effects.Erase]
    assert election.wait(wait_ms - 1) == []
    assert effects.Release in election.wait(1)
    assert election.code(election.write(RENEWAL)) is Code.BUSY


def test_l8_exit_does_not_restart_the_grace_period_of_a_release() -> None:
    election = claimed()
    election.write(RELEASE)
    election.wait(GRACE_MS - 1)
    election.step(events.ProgramEnded())
    assert effects.Release in election.wait(1)


def test_l8_lease_expires_if_a_client_connects_after_the_program_was_assumed_to_have_ended() -> None:
    election = claimed()
    election.step(events.ProgramEnded())
    assert election.kinds(events.ClientConnected()) == [effects.LetExpire]
    assert election.wait(60_000) == []


def test_l8_new_connection_does_not_stop_the_release_that_a_client_has_asked_for() -> None:
    election = claimed()
    assert election.step(events.ClientConnected()) == ()
    election.write(RELEASE)
    election.step(events.ProgramEnded())
    election.step(events.ClientConnected())
    assert effects.Release in election.wait(GRACE_MS)


def test_l8_exit_keeps_a_resumed_claim_until_its_claimant_has_written() -> None:
    """The restart has closed the program's connections, so their absence does not show that it has ended."""
    election = Election()
    election.step(events.Inherited(claimant="a", asked_s=15, term=TERM))
    assert election.step(events.ProgramEnded()) == ()
    election.grant()
    assert (election.step(events.ProgramEnded()), election.state.phase) == ((), ClaimPhase.CLAIMED)
    election.renew(RENEWAL)
    election.step(events.ProgramEnded())
    assert effects.Release in election.wait(2_800)


def test_l8_restarted_endpoint_resumes_the_claimant_and_restarts_its_timer() -> None:
    election = Election()
    assert election.step(events.Inherited(claimant="a", asked_s=15, term=TERM)) == (effects.Resume(1, 16),)
    assert election.code(election.write(RENEWAL)) is Code.BUSY
    election.wait(3_000)
    election.grant()
    assert election.read() == held(acquired_ms=3_000, renewed_ms=3_000)
    assert election.wait(15_999) == []


def test_l8_resume_that_yields_another_term_is_left_to_expire() -> None:
    election = Election()
    election.step(events.Inherited(claimant="a", asked_s=15, term=TERM - 1))
    assert [type(one) for one in election.grant()] == [effects.Erase, effects.LetExpire]
    assert election.state.phase is ClaimPhase.FREE


def test_l8_failed_resume_releases_nothing() -> None:
    election = Election()
    election.step(events.Inherited(claimant="a", asked_s=15, term=TERM))
    assert election.step(events.Failed(1, Refusal(Code.NO_MAJORITY, ""))) == (effects.Erase(),)


# --- reads -------------------------------------------------------------------------------------------------------


def test_l9_free_endpoint_shows_a_vacant_lease_only_if_a_majority_reports_it() -> None:
    election = Election()
    assert election.read(VACANT) == Record(holder="", duration_s=1, term=TERM)
    assert election.read(None) == Record(holder="leaderlease/unknown", duration_s=3_600, term=0)
    in_transition = records.Reading(is_vacant=False, term=TERM)
    assert election.read(in_transition) == Record(holder="leaderlease/unknown", duration_s=3_600, term=TERM)
    election.write(RENEWAL)
    assert election.read(VACANT).holder == "leaderlease/unknown"


def test_l9_holder_in_another_pod_never_has_the_identity_of_this_client() -> None:
    reading = records.Reading(is_vacant=False, holder="a", term=TERM)
    assert Election().read(reading) == Record(holder="leaderlease/a", duration_s=3_600, term=TERM)


def test_l9_claimant_sees_the_time_of_its_last_accepted_write() -> None:
    election = claimed()
    election.wait(11_000)
    assert election.read() == held()
    assert election.renew(RENEWAL) is None
    election.wait(11_000)
    assert election.read() == held(renewed_ms=11_000)


def test_l9_refused_write_does_not_look_like_a_renewal() -> None:
    election = claimed()
    election.wait(11_000)
    unconfirmed = election.write(RENEWAL)
    election.wait(machine.WAIT_MS)
    assert election.code(unconfirmed) is Code.NO_MAJORITY
    assert election.renew(replace(RENEWAL, version="1")) is Code.OUTDATED_VERSION
    election.remaining_ms = 14_999
    assert election.renew(RENEWAL) is Code.NO_MAJORITY
    assert election.read() == held()


@pytest.mark.parametrize("jump_ms", [3_600_000, -3_600_000])
def test_l9_jump_of_the_wall_clock_changes_neither_the_lease_nor_its_release(jump_ms: int) -> None:
    election = claimed()
    election.jump_ms = jump_ms
    assert election.read() == held()
    assert election.renew(RENEWAL) is None
    assert election.wait(15_999) == []
    assert effects.Release in election.wait(1)


def test_l9_claimant_is_hidden_in_the_last_second_before_its_lease_is_released() -> None:
    election = claimed()
    election.wait(14_999)
    assert election.read().holder == "a"
    election.wait(1)
    assert election.read() == Record(holder="leaderlease/pod", duration_s=3_600, term=TERM)


def test_l9_claimant_is_hidden_while_little_validity_is_left() -> None:
    election = claimed()
    election.remaining_ms = 5_000
    assert election.read().holder == "a"
    election.remaining_ms = 4_999
    assert election.read().holder == "leaderlease/pod"


def test_l9_closing_lease_shows_neither_the_claimant_nor_a_vacancy() -> None:
    election = claimed()
    election.write(RELEASE)
    assert election.read(VACANT).holder == "leaderlease/pod"


# --- declarations ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("asked_s", "least_s"), [(1, 2), (15, 16), (60, 62), (137, 141), (3_523, 3_600), (3_524, None)]
)
def test_l12_least_duration_leaves_half_a_second_for_the_answer(asked_s: int, least_s: int | None) -> None:
    assert least_duration_s(asked_s, 500) == least_s


@pytest.mark.parametrize(
    ("duration_ms", "code", "shown"),
    [
        (None, Code.PERMANENT_LOCK, "never"),
        (15_000, Code.DURATION_TOO_SHORT, "15s"),
        (15_800, Code.DURATION_TOO_SHORT, "15"),
    ],
)
def test_l12_unsuitable_declaration_is_refused_before_and_after_the_grant(
    duration_ms: int | None, code: Code, shown: str
) -> None:
    before, after = Election(), Election()
    request = before.write(RENEWAL)
    assert before.kinds(events.DeclarationRead(1, replace(OPEN, duration_ms=duration_ms))) == [effects.Answer]
    after.write(RENEWAL)
    after.step(events.DeclarationRead(1, OPEN))
    assert [type(one) for one in after.grant(duration_ms)] == [effects.Release, effects.Answer]
    for election in (before, after):
        assert (election.code(request), election.state.phase) == (code, ClaimPhase.FREE)
        names(election.answers[request].message, "shop/billing", shown, "15", "at least 16s")


@pytest.mark.parametrize(("asked_s", "code"), [(16, Code.DURATION_TOO_SHORT), (0, Code.INVALID_DURATION)])
def test_l12_renewal_is_checked_against_the_granted_duration(asked_s: int, code: Code) -> None:
    election = claimed()
    assert election.code(election.write(Write(holder="a", duration_s=asked_s))) is code
    assert election.read() == held()


@pytest.mark.parametrize(
    ("write", "code", "what"),
    [
        (Write(holder="a"), Code.INVALID_DURATION, ("leaseDurationSeconds", "required", "1 to 3523")),
        (Write(holder="a", duration_s=0), Code.INVALID_DURATION, ("leaseDurationSeconds", "value 0")),
        (Write(holder="a", duration_s=-5), Code.INVALID_DURATION, ("leaseDurationSeconds", "-5")),
        (Write(holder="a", duration_s=2**31 - 1), Code.INVALID_DURATION, ("leaseDurationSeconds", "2147483647")),
        (Write(holder="leaderlease/a", duration_s=15), Code.INVALID_IDENTITY, ("holderIdentity", "'leaderlease/a'")),
        (Write(holder="a" * (CLAIMANT_CHARS_MAX + 1), duration_s=15), Code.INVALID_IDENTITY, ("holderIdentity", "512")),
    ],
)
def test_l12_invalid_claim_is_refused_without_asking_the_quorum(
    write: Write, code: Code, what: tuple[str, ...]
) -> None:
    election = Election()
    request = election.write(write)
    assert (election.code(request), len(election.last), election.state.phase) == (code, 1, ClaimPhase.FREE)
    names(election.answers[request].message, *what)


def test_l12_undeclared_lease_is_left_to_the_node() -> None:
    election = Election(is_sealed=False)
    election.write(Write(holder="a", duration_s=60))
    assert election.step(events.DeclarationRead(1, None)) == (effects.Acquire(1, 62),)


@pytest.mark.parametrize(
    ("spec", "code"),
    [(None, Code.NOT_OPEN), (CLOSED, Code.NOT_OPEN), (replace(OPEN, replaces="a/b"), Code.OPEN_FOR_OTHER_LEASE)],
)
def test_l21_claim_needs_an_open_declaration_before_and_after_the_grant(spec: Spec | None, code: Code) -> None:
    before, after = Election(), Election()
    request = before.write(RENEWAL)
    assert before.kinds(events.DeclarationRead(1, spec)) == [effects.Answer]
    after.write(RENEWAL)
    after.step(events.DeclarationRead(1, OPEN))
    after.grant()
    assert after.read(VACANT).holder == "leaderlease/unknown"
    assert after.kinds(events.DeclarationRead(1, spec)) == [effects.Release, effects.Answer]
    for election in (before, after):
        assert (election.code(request), election.state.phase) == (code, ClaimPhase.FREE)
        names(election.answers[request].message, "shop/billing", SERVED)


def test_l21_grant_is_released_if_no_majority_answers_the_second_read() -> None:
    election = Election()
    election.write(RENEWAL)
    election.step(events.DeclarationRead(1, OPEN))
    election.grant()
    assert election.kinds(events.Failed(1, Refusal(Code.NO_MAJORITY, ""))) == [effects.Release, effects.Answer]
