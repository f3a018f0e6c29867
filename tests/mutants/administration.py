"""Mutants of raised terms, and of what the commands tell an administrator. The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

RAISED = "node/engine/members/test_raised_terms.py"
FINDINGS = "cli/test_findings.py"

ADMINISTRATION: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a raised floor leaves its era", "K9", "next_compaction",
     "check_raise(wanted.above, known.era)", "pass",
     (f"{RAISED}::test_a_floor_near_or_in_a_later_era_is_refused_with_the_next_step",)),
    ("a requested floor replaces a higher one", "K9", "next_compaction",
     "max(term_max, wanted.above)", "wanted.above or term_max",
     (f"{RAISED}::test_the_floor_is_the_higher_of_the_requested_and_the_granted_terms",)),
    ("an earlier compaction counts as the raise", "K9", "next_compaction",
     " or known.floor < wanted.above", "",
     (f"{RAISED}::test_a_repeated_request_is_done_only_if_the_floor_is_high_enough",)),
    ("a concurrent compaction counts as the raise", "K9", "MemberChanges._step",
     "known.floor >= change.wanted.above", "True",
     (f"{RAISED}::test_a_raise_fails_if_another_compaction_wins_with_a_lower_floor",)),
    ("status overlooks an old era", BESIDES, "second_quorum",
     "if voter.status.era < latest:", "if False:",
     (f"{FINDINGS}::test_an_old_era_beside_a_new_one_fails_the_status",)),
    ("status overlooks two quorums in one epoch", BESIDES, "_are_rivals",
     "return earlier.members != later.members", "return False",
     (f"{FINDINGS}::test_two_quorums_with_one_uuid_fail_the_status",)),
    ("status overlooks two quorums in different epochs", BESIDES, "_are_rivals",
     "earlier.members.isdisjoint(later.members | later.before)", "False",
     (f"{FINDINGS}::test_two_quorums_with_one_uuid_fail_the_status",)),
    ("status reports a move as two quorums", BESIDES, "_are_rivals",
     "later.members | later.before", "later.members",
     (f"{FINDINGS}::test_one_history_is_not_reported_as_two",)),
    ("recover guesses the era", BESIDES, "next_era",
     "if latest == NO_ERA:", "if False:",
     (f"{FINDINGS}::test_the_era_is_never_guessed",)),
    ("recover takes the lowest mark", BESIDES, "next_era",
     "max(map(_mark, relatives), default=NO_ERA)", "min(map(_mark, relatives), default=NO_ERA)",
     (f"{FINDINGS}::test_the_next_era_is_above_the_highest_mark_of_any_node",)),
)  # fmt: skip
