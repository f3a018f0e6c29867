"""Mutants for increasing the minimum term and for the diagnostics of administrative commands.

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final

from simulation.mutants.around import NO_RULE

RAISED = "node/engine/members/test_raised_terms.py"
FINDINGS = "cli/test_findings.py"

ADMINISTRATION: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a floor may be raised beyond its era", "K9", "next_compaction",
     "check_raise(wanted.above, known.era)", "pass",
     (f"{RAISED}::test_raising_the_minimum_term_beyond_the_limit_is_rejected_with_a_hint",)),
    ("a requested floor replaces a higher one", "K9", "next_compaction",
     "max(term_max, wanted.above)", "wanted.above or term_max",
     (f"{RAISED}::test_minimum_term_becomes_the_requested_or_last_granted_term_whichever_is_higher",)),
    ("an earlier compaction counts as the raise", "K9", "next_compaction",
     " or known.floor < wanted.above", "",
     (f"{RAISED}::test_retried_request_to_raise_terms_succeeds_only_if_they_are_already_high_enough",)),
    ("a concurrent compaction counts as the raise", "K9", "MemberChanges._step",
     "known.floor >= change.wanted.above", "True",
     (f"{RAISED}::test_request_to_raise_terms_fails_if_a_concurrent_compaction_sets_a_lower_minimum",)),
    ("status overlooks an old era", NO_RULE, "second_quorum",
     "if voter.status.era < latest:", "if False:",
     (f"{FINDINGS}::test_status_fails_if_the_old_quorum_is_still_running_after_a_recovery",)),
    ("status overlooks two quorums in one epoch", NO_RULE, "_are_rivals",
     "return earlier.members != later.members", "return False",
     (f"{FINDINGS}::test_status_fails_if_two_quorums_share_a_uuid",)),
    ("status overlooks two quorums in different epochs", NO_RULE, "_are_rivals",
     "earlier.members.isdisjoint(later.members | later.before)", "False",
     (f"{FINDINGS}::test_status_fails_if_two_quorums_share_a_uuid",)),
    ("status reports a move as two quorums", NO_RULE, "_are_rivals",
     "later.members | later.before", "later.members",
     (f"{FINDINGS}::test_nodes_of_one_quorum_are_not_reported_as_two_quorums",)),
    ("recover guesses the era", NO_RULE, "next_era",
     "if latest == NO_ERA:", "if False:",
     (f"{FINDINGS}::test_next_recovery_counter_cannot_be_computed_if_no_node_reports_the_current_value",)),
    ("recover takes the lowest mark", NO_RULE, "next_era",
     "max(map(_mark, relatives), default=NO_ERA)", "min(map(_mark, relatives), default=NO_ERA)",
     (f"{FINDINGS}::test_next_recovery_counter_exceeds_the_highest_value_that_any_node_recorded",)),
)  # fmt: skip
