"""Mutants for the code that keeps a lease alive when a member of the responding majority is out of date (S12).

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final


def _test(name: str) -> tuple[str, ...]:
    return (f"client/transport/test_members_behind.py::test_{name}",)


def _first(name: str) -> tuple[str, ...]:
    return (f"client/transport/test_holder_first.py::test_holder_keeps_its_lease_when_{name}",)


BALLOTS = _test("hung_member_does_not_block_a_renewal_that_needs_a_new_ballot")
LEAVES = _test("holder_leaves_a_hung_node_in_time_when_another_node_has_just_restarted")
LACKS = _test("holder_keeps_lease_after_failover_to_node_that_has_no_record_of_it")

BEHIND: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a divided round waits for a hung member", "S12", "Renewals._check_quorum",
     "round_.asks and not round_.is_divided", "False", BALLOTS),
    ("a divided round starts ballots at once", "S12", "_divided_ms", "min(DIVIDED_MS, ", "min(0, ",
     _test("slightly_slow_member_does_not_trigger_new_ballots")),
    ("a divided round stops listening", "S12", "Renewals._turn_to_ballots",
     " if not ask.session.tenures and not ask.session.waits", "",
     _test("late_reply_from_a_slow_member_still_renews_the_lease")),
    ("a divided resume waits for a hung member", "S12", "Renewals._turn_to_ballots",
     "not ask.session.tenures and not ask.session.waits", "False", LEAVES),
    ("a preempted holder waits for a hung member", "S12", "Driver._after_step",
     "attempt.needs_silent_members()", "False", BALLOTS),
    ("a holder that has moved waits behind another ballot", "S12", "_delays_holder",
     "candidate is None or not candidate.held_term", "True",
     _first("it_moves_to_a_node_that_is_running_another_ballot")),
    ("a rejected holder waits behind another ballot", "S12", "_delays_holder",
     "lease.tenure is not None and lease.tenure.reacquire_ms and", "False and",
     ("node/engine/lease/test_step_holding.py::test_ballot_is_hurried_only_while_a_holder_waits_behind_it",)),
    ("a hurried ballot waits for its next answer", "S12", "Driver.hurry",
     "self._after_step(running.attempt)", "pass", _first("it_moves_to_a_node_that_is_running_another_ballot")),
    ("a holder waits behind phase 2 of a rival", "S12", "Attempt.is_divided",
     "return self.needs_silent_members()", "return False", _first("a_rival_waits_in_phase_2_for_a_hung_member")),
    ("a holder waits for the probe of a silent candidate", "S12", "on_acquire_requested",
     "lease.attempt = None", "pass", _first("its_new_node_waits_for_a_silent_candidate")),
    ("a preempted holder backs off for too long", "S12", "finish_reacquiring",
     "event.outcome is Outcome.PREEMPTED", "False", BALLOTS),
    ("a holder that needs ballots waits for a silent node", "S12", "Links._choose_replacement",
     "best.resumes.failed and core.is_late(now)", "False", LEAVES),
    ("a holder trusts a node that resumes some leases", "S12", "SessionCore.has_gaps",
     " or self._resumes.failed > 0", "", LACKS),
    ("a holder trusts a node that renews some leases", "S12", "SessionCore.has_gaps", "self.trust.has_gaps or ", "",
     _test("holder_keeps_lease_when_its_node_cannot_reach_a_majority_to_renew_it")),
    ("a stalled node starts no ballot for a holder", "S12", "start_attempt",
     "context.is_stalled and not candidate.held_term", "context.is_stalled",
     _test("holder_keeps_its_lease_after_failing_over_to_a_node_with_a_stalled_disk")),
    ("a newly connected holder is not sent away", "S11", "Session.send_away", "is_listening or ", "",
     _test("newly_connected_holder_is_redirected_when_node_has_no_majority")),
    ("a holder skips the nodes that failed in its last search", "S11", "Dialing.found", "self._failed.clear()", "pass",
     _test("failover_retries_a_node_that_refused_an_earlier_connection")),
)  # fmt: skip
