"""Mutants of the rule that a release ends one term, and that its nonce is not used again."""

from simulation.mutants.mutant import Mutant

RETRY = "test_s20_retry_of_a_refused_ballot_does_not_end_a_later_term"
LATE_COPY = "test_s20_late_copy_does_not_end_a_later_term_at_the_node_of_the_first"
REPEAT = "test_s20_repeat_does_not_end_a_later_term"
ON_ITS_WAY = "test_s20_late_release_does_not_end_a_later_term_that_is_on_its_way_to_that_node"
FOUND_NOTHING = "test_s20_members_refuse_a_nonce_whose_repeated_release_has_found_nothing"
FORGOTTEN = "test_s20_released_term_is_not_continued_by_a_node_that_has_forgotten_the_release"

MUTANTS = (
    Mutant("a holder's release names no term", "S20 H38", "Campaigns.release",
           "term=campaign.term", "term=0",
           ("test_s20_holder_names_its_term_and_refuses_its_nonce_afterwards",)),
    Mutant("a client uses a released nonce again", "S20 H38", "Campaigns.start",
           "if self._exchange.was_released(name, nonce):", "if False:",
           ("test_s20_client_refuses_a_nonce_only_for_the_lease_that_it_has_released_by_that_nonce",)),
    Mutant("the ballot of a holder's release ends any term", "S20 H38", "release_value",
           "RELEASED, caller, term=value.term)", "RELEASED, caller)",
           (RETRY,)),
    Mutant("a transfer ends any term of its nonce", "S20 H38", "decide",
           "nonce != from_nonce or of_term not in (0, term)", "nonce != from_nonce",
           ("test_s20_transfer_hands_over_only_its_own_term",)),
    Mutant("the release after a failed transfer ends any term", "S20 H38", "finish_transferring",
           "attempt.caller, term=released.term)\nreleases", "attempt.caller)\nreleases",
           (LATE_COPY,)),
    Mutant("a release ends the term that its node renews, whichever it names", "S20 H38", "on_release_requested",
           "or event.term not in (0, tenure.value.term)", "",
           (REPEAT,)),
    Mutant("a release ends the term that its read finds, whichever it names", "S20 H38", "_value_of",
           "and message.term in (0, value.term)", "",
           (REPEAT,)),
    Mutant("an order ends any term of its nonce", "S20 H38", "EndedNonces.on_order",
           "order.nonce, order.term)", "order.nonce, 0)",
           (REPEAT,)),
    Mutant("a release forgets the term that its read has found", "S20 H38", "Releases._release.on_read",
           "message.term if value is None else value.term", "message.term",
           ("test_s20_release_without_a_term_keeps_to_the_one_that_its_read_has_found",)),
    Mutant("a release forgets the term that its first ballot has found", "S20 H38", "finish_vacating",
           "release = replace(release, term=value.term)", "pass",
           ("test_s20_release_without_a_term_keeps_to_the_one_that_its_first_ballot_has_found",)),
    Mutant("a late release frees whatever an attempt of its nonce confirms", "S20 H38", "_cancel_attempt",
           "and event.term in (0, attempt.candidate.held_term)", "",
           (ON_ITS_WAY,)),
    Mutant("a late release cancels the move of a later term", "S20", "Candidate.continues_other_than",
           "term != 0 and self.held_term not in (0, term)", "False",
           (ON_ITS_WAY,)),
    Mutant("a late order displaces that for the holder", "S20 S7", "EndedNonces._is_news",
           "known.term <= order.term", "True",
           ("test_s20_order_for_an_earlier_term_does_not_displace_that_for_the_holder",)),
    Mutant("a member admits a nonce that was ended", "S20 H38", "Admission._add_candidate",
           "is_ended or chosen", "chosen",
           (FOUND_NOTHING,)),
    Mutant("a repeat for another client that finds nothing tells no member", "S20 H38",
           "Releases._release.on_first_read", "if may_be_proposed and", "if is_given_up and",
           (FOUND_NOTHING,)),
    Mutant("a repeat that succeeds tells no member", "S20 H38", "_needs_order",
           "or message.is_repeat", "",
           ("test_s20_members_refuse_a_nonce_after_a_repeated_release_however_many_terms_follow",)),
    Mutant("a ballot continues a released term", "S20 H38", "Attempt._decide",
           "decision is not None and self._is_released(decision.value)", "False",
           (FORGOTTEN,)),
    Mutant("a prepared ballot continues a released term", "S20 H38", "_start_acquiring",
           "promises.value.nonce == candidate.nonce", "False",
           (FORGOTTEN,)),
)  # fmt: skip
