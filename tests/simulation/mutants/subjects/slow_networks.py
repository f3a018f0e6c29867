"""Mutants of the rules that end elections on a slow network."""

from simulation.mutants.mutant import Mutant

MUTANTS = (
    Mutant("an outbid candidate waits for no round trip", "S6", "back_off",
           "0 if is_holder else step.context.majority_trip_ms", "0",
           ("test_s6_rivals_at_five_distant_nodes_elect_a_holder_in_time",)),
    Mutant("a holder waits for the ballot of a rival", "S6", "back_off",
           "0 if is_holder else", "0 if False else",
           ("test_s6_outbid_candidate_waits_for_a_round_trip_but_a_holder_does_not",)),
    Mutant("a rival outbids a half-written grant", "S6", "serve",
           "elif lease.has_met_guard:", "elif False:",
           ("test_s6_rival_of_a_half_written_grant_only_reads_until_a_majority_is_free",)),
    Mutant("a confirmation waits for no round trip", "S6", "Renewals._confirm_ms",
           "trips=ROUND_TRIPS_MAX", "trips=0",
           ("test_s6_grant_that_took_a_quarter_of_its_duration_is_confirmed_over_a_slow_network",)),
    Mutant("a read waits for no round trip", "S6", "Reads.read",
           "self.longest_ms()", "READ_MAX_MS",
           ("test_s6_call_has_the_same_result_as_on_a_fast_network",)),
    Mutant("a write that was outbid asks with a ballot", "S6", "Declarations._write_again.on_read",
           "if is_final(driver, reading) and", "if False and",
           ("test_s6_write_that_was_outbid_learns_who_has_won_without_a_ballot",)),
    Mutant("a node grants under a declaration that it has replaced", "S6 S8", "Declarations._write_again.on_read",
           "self.learn(writing.key, reading.ballot, reading.value)", "pass",
           ("test_s6_node_that_has_read_the_success_of_its_declaration_grants_under_it",)),
    Mutant("a named successor gets no time for its round trips", "S6", "_yield_to_successor",
           "SUCCESSOR_GRACE_TRIPS *", "0 *",
           ("test_s6_transfer_reaches_the_named_candidate_at_a_distant_node",)),
    Mutant("a preferred candidate gets no time for its round trips", "S6", "on_read_finished",
           "DEFER_TRIPS *", "0 *",
           ("test_node_waits_for_a_better_candidate_on_another_node_only_once_per_term",)),
)  # fmt: skip
