"""Mutants of raised terms, and of what the commands tell an administrator. The fields are those of ``Mutant``."""

from typing import Final

RAISED = "node/test_raised_terms.py"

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
)  # fmt: skip
