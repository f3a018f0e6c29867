"""Mutants for the code that keeps a lease alive when a member of the responding majority is out of date (S12).

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final


def _test(name: str) -> tuple[str, ...]:
    return (f"client/transport/test_members_behind.py::test_{name}",)


BALLOTS = _test("renewal_by_new_ballot_does_not_wait_for_a_hung_member")
LEAVES = _test("holder_fails_over_early_from_hung_node_if_leases_need_new_ballots")
LACKS = _test("holder_keeps_lease_after_failover_to_node_that_has_no_record_of_it")

BEHIND: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a divided round waits for a hung member", "S12", "Renewals._check_quorum",
     "round_.asks and not round_.is_divided", "False", BALLOTS),
    ("a divided round starts ballots at once", "S12", "_divided_ms", "min(DIVIDED_MS, ", "min(0, ",
     _test("slightly_slow_member_does_not_trigger_new_ballots")),
    ("a divided round stops listening", "S12", "Renewals._turn_to_ballots",
     " if not ask.session.tenures and not ask.session.waits", "",
     _test("renewal_succeeds_through_slow_member_when_new_ballots_fail")),
    ("a divided resume waits for a hung member", "S12", "Renewals._turn_to_ballots",
     "not ask.session.tenures and not ask.session.waits", "False", LEAVES),
    ("a preempted holder waits for a hung member", "S12", "Driver._after_step",
     "attempt.needs_silent_members()", "False", BALLOTS),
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
     _test("node_with_stalled_disk_completes_new_ballot_through_other_members")),
    ("a newly connected holder is not sent away", "S11", "Session.send_away", "is_listening or ", "",
     _test("newly_connected_holder_is_redirected_when_node_has_no_majority")),
    ("a holder skips the nodes that failed in its last search", "S11", "Dialing.found", "self._failed.clear()", "pass",
     _test("node_that_refused_connection_is_retried_in_next_failover")),
)  # fmt: skip
