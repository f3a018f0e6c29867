"""Mutants of the callers of a sidecar, which are the calls of a library."""

from simulation.mutants.mutant import Mutant

MUTANTS = (
    Mutant("one caller's release ends the term of another", "P20", "TermsApi._free_at_ms",
           "self._callers[name].working_until_ms(shard=shard, term=term)", "0",
           ("test_p20_release_waits_for_the_other_caller", "test_p20_release_of_a_shard_waits_for_the_other_caller")),
    Mutant("a restarted sidecar forgets the deadlines of its callers", "P20", "TermsApi._free_at_ms",
           "max(inherited_ms,", "max(0,",
           ("test_p20_callers_of_the_previous_process_keep_their_deadlines",)),
    Mutant("a late release of a caller steps down from a later term", "P20 P16", "TermsApi.hold_back_release",
           "driver.current_term == term and self", "self",
           ("test_p20_late_release_of_a_caller_does_not_end_a_later_term",)),
    Mutant("a closed connection proves that a caller has stopped", "P20", "_Caller.may_work_until_ms",
           "max(self.until_ms, self.back_by_ms)", "self.back_by_ms",
           ("test_p20_closed_connection_does_not_prove_that_a_caller_has_stopped",)),
    Mutant("a caller that still asks has stopped at its deadline", "P20", "_Caller.may_work_until_ms",
           "self.requests > 0", "False",
           ("test_p20_caller_that_still_asks_counts_after_its_deadline_and_a_dead_one_does_not",)),
    Mutant("a held request reports a longer wait than it had", "P20", "TermsApi.answer",
           "waited_ms(arrived_s)", "waited_ms(arrived_s) * 11 // 10",
           ("test_p20_deadline_of_a_held_request_is_never_after_that_of_the_sidecar",)),
    Mutant("a sidecar leads without a caller", "P21", "Sidecar._notify",
           "name in self.terms.deserted", "False",
           ("test_p21_caller_that_hangs_keeps_its_deadline_and_then_loses_the_lease",)),
    Mutant("the crash of a caller skips the lock delay", "P21", "Sidecar._notify",
           "self.terms.has_crashed(name)", "False",
           ("test_p21_caller_that_vanishes_during_its_work_leaves_a_lease_with_a_lock_delay_to_expire",)),
)  # fmt: skip
