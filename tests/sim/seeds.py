"""Seeds that once found something, with a line on what; CI runs them first.

What a seed does changes when the simulator draws differently, so each bug has a directed test as well.
"""

FOUND = {
    108: "a silent candidate was asked before each ballot, by one that its own half-finished lock refused "
    "(rules/test_ends.py::test_a_silent_candidate_whose_own_guard_stands_is_elected)",
    182: "a candidate whose own guard stopped the repeated releases of another had no turn between them "
    "(rules/test_ends.py::test_a_candidate_has_its_turn_between_releases_that_are_stopped)",
    78: "a release that a guard stopped was tried again and again before the revocation that would have lifted it "
    "(rules/test_ends.py::test_a_revocation_does_not_wait_behind_a_release_that_it_makes_possible)",
    404: "a grant that came too late, of a campaign that was given up, was renewed for nobody "
    "(client/core/test_session.py::test_grant_that_came_too_late_is_released_when_its_campaign_is_given_up)",
    387: "a holder's second request at another node was stuck behind a candidate whose attempts ran out of time "
    "(rules/test_regressions.py::test_who_holds_for_ever_is_not_stuck_behind_a_candidate_whose_attempts_run_out_of_time)",
    51: "an acquire was never answered: the timer of a forgotten vacancy displaced its attempt "
    "(rules/test_regressions.py::test_an_acquire_right_after_a_durable_release_is_answered)",
    0: "a rolled-back disk was listened to after it had started once more "
    "(rules/test_regressions.py::test_h24_h33_a_disk_that_went_back_once_is_refused_for_good)",
    56: "the same, and terms that were acknowledged were gone with it",
    268: "a release of a lease without end, half finished when a member was lost for good, waited for an operator "
    "(rules/test_regressions.py::test_r1_a_half_finished_release_of_a_lock_without_end_does_not_wait_for_an_operator)",
    828115313613: "a candidate that had held elsewhere and released it was elected by a request that came late "
    "(rules/test_regressions.py::test_h18_a_request_that_comes_after_its_holder_has_released_elects_nobody)",
    828115314137: "the same, where it had waited before "
    "(rules/test_regressions.py::test_h18_who_has_held_and_released_is_not_elected_where_it_asked_before)",
    107695917937: "the hello of a life that had ended was taken for proof of a rolled-back disk "
    "(rules/test_regressions.py::test_h24_the_hello_of_an_ended_life_that_comes_late_is_no_proof_of_a_rolled_back_disk)",
    107695917467: "nothing wrong; the referee foretold the end of a belief by the clock of a suspended machine",
    393953241349: "a half-finished release of a lease without end, known to one of three, was found by chance "
    "(rules/test_regressions.py::test_r1_the_member_that_knows_of_the_end_of_a_lock_is_waited_for)",
    309982587658: "a look at a half-finished release of a lease without end was put off by each revocation "
    "(rules/test_regressions.py::test_r1_whoever_asks_often_puts_off_no_look_at_a_lock)",
    243963935224: "nothing wrong; a member let a ballot pass, promised one of its own right behind it, and the referee "
    "saw the second only",
    10815233378: "nothing wrong; the simulated network rounded instants, and a stream lost its order "
    "(sim/test_network.py::test_a_stream_keeps_its_order_whatever_instants_are_drawn)",
    217627956996: "a watch at a node that had never heard of the lease was told of an end without its beginning "
    "(node/engine/core/test_chosen.py::test_the_first_that_is_heard_of_a_later_term_is_a_gap)",
    629469487966: "nothing wrong; what a node reads because it may not store it was counted as stored",
    828115313773: "nothing wrong; the search for an order gave up on 23 reads that had waited together "
    "(sim/test_linearizability.py::test_reads_that_wait_for_long_are_no_burden)",
    9: "nothing wrong; a member whose disk went back in time was refused by all, and the judge missed its guard",
    224: "nothing wrong; a member promised for a register that a compaction had dropped, but not yet from its disk",
    338: "the release of a permanent lock was confirmed while only one disk had it "
    "(rules/test_regressions.py::test_r7_release_of_a_permanent_lock_is_answered_only_when_a_majority_has_it)",
    566033095347: "the same, where a revocation then found the tombstone and left it unfinished",
    299: "new members that had not copied yet answered each other's read of the register of permanent locks "
    "(node/engine/grants/test_locks.py::test_new_members_that_have_not_copied_yet_do_not_take_each_others_word_that_locks_are_free)",
    278: "a value that was never chosen was copied to a majority, beside a higher ballot: a limit in docs/protocol.md "
    "(rules/test_k.py::test_k5_of_two_copied_values_that_were_never_chosen_only_one_is_granted)",
    340352091428: "nothing wrong; a revocation was sent before its term was granted, and arrived after it",
    340352091758: "nothing wrong; a holder tried the endpoints of removed members, and the checker allowed no time",
    1595: "a holder stayed with a node that had resumed only some of its leases "
    "(client/transport/test_members_behind.py::test_a_holder_asks_further_nodes_while_its_new_node_lacks_one_of_its_leases)",
    2465: "a holder that needed a new ballot had moved to a node whose disk stalled "
    "(client/transport/test_members_behind.py::test_a_node_whose_disk_stalls_gets_a_holder_a_new_ballot_from_the_others)",
    788685174326: "a request of an abandoned connection reached the queue late, and took the lease from its holder "
    "(rules/test_holding_on.py::test_s4_a_late_request_of_an_abandoned_connection_takes_no_lease)",
    567999918983: "nothing wrong; the checker counted a copy that a crash had interrupted as a vote of the old epoch",
    439326465808: "nothing wrong; a late renewal reached an expired lease during a compaction (rules/test_k9.py::"
    "test_k9_a_late_renewal_prevents_a_drop_unless_another_candidate_has_a_promise)",
    439326465876: "nothing wrong; a node was back 5 ms after a power loss, and did not reset a holder's new connection",
}
