"""Seeds that once found something, with a line on what; CI runs them first.

What a seed does changes when the simulator draws differently, so each bug has a directed test as well.
"""

FOUND = {
    108: "a silent candidate was probed before each ballot, using a ballot that its own partially accepted lock "
    "rejected "
    "(rules/test_ends.py::test_a_silent_candidate_whose_own_guard_stands_is_elected)",
    182: "a candidate whose guard blocked another client's repeated releases never got a turn between them "
    "(rules/test_ends.py::test_a_candidate_has_its_turn_between_releases_that_are_stopped)",
    78: "a release that a guard blocked was retried repeatedly, ahead of the revocation that would have lifted the "
    "guard "
    "(rules/test_ends.py::test_a_revocation_does_not_wait_behind_a_release_that_it_makes_possible)",
    404: "a late grant for an abandoned campaign was renewed although no client held it "
    "(client/core/test_session.py::test_grant_that_came_too_late_is_released_when_its_campaign_is_given_up)",
    387: "a holder's second request at another node was stuck behind a candidate whose attempts timed out "
    "(rules/test_regressions.py::test_who_holds_for_ever_is_not_stuck_behind_a_candidate_whose_attempts_run_out_of_time)",
    51: "an acquire was never answered: the timer of a forgotten vacancy displaced its attempt "
    "(rules/test_regressions.py::test_an_acquire_right_after_a_durable_release_is_answered)",
    0: "a node with a rolled-back disk was accepted after one more restart "
    "(rules/test_regressions.py::test_h24_h33_a_disk_that_went_back_once_is_refused_for_good)",
    56: "as seed 0, and acknowledged terms were lost as a result",
    268: "a permanent lock needed manual repair after a member was lost during its release "
    "(rules/test_regressions.py::test_r1_a_half_finished_release_of_a_lock_without_end_does_not_wait_for_an_operator)",
    828115313613: "a delayed request elected a candidate that had already held and released the lease at another node "
    "(rules/test_regressions.py::test_h18_a_request_that_comes_after_its_holder_has_released_elects_nobody)",
    828115314137: "as seed 828115313613, at a node where the candidate had waited earlier "
    "(rules/test_regressions.py::test_h18_who_has_held_and_released_is_not_elected_where_it_asked_before)",
    107695917937: "a delayed hello from an earlier incarnation was treated as proof of a rolled-back disk "
    "(rules/test_regressions.py::test_h24_the_hello_of_an_ended_life_that_comes_late_is_no_proof_of_a_rolled_back_disk)",
    107695917467: "false alarm: the referee predicted a holder's deadline from the clock of a suspended machine",
    393953241349: "an incomplete release of a permanent lock, known to one of three members, was found only by chance "
    "(rules/test_regressions.py::test_r1_the_member_that_knows_of_the_end_of_a_lock_is_waited_for)",
    309982587658: "each revocation postponed the check for an incomplete release of a permanent lock "
    "(rules/test_regressions.py::test_r1_whoever_asks_often_puts_off_no_look_at_a_lock)",
    243963935224: "false alarm: a member let a ballot pass and immediately promised its own, "
    "and the referee saw only the second",
    10815233378: "false alarm: the simulated network rounded timestamps, which reordered a stream "
    "(sim/test_network.py::test_a_stream_keeps_its_order_whatever_instants_are_drawn)",
    217627956996: "a watch at a node with no record of the lease reported the end of a term but not its start "
    "(node/engine/core/test_chosen.py::test_the_first_that_is_heard_of_a_later_term_is_a_gap)",
    629469487966: "false alarm: a value that a node reads, because it may not store it, was counted as stored",
    828115313773: "false alarm: the linearizability search gave up on 23 concurrent reads "
    "(sim/test_linearizability.py::test_reads_that_wait_for_long_are_no_burden)",
    9: "false alarm: all peers rejected a member with a rolled-back disk, and the judge reported its guard as missing",
    224: "false alarm: a member promised for a register that a compaction had dropped, but not yet removed from its "
    "disk",
    338: "the release of a permanent lock was confirmed while only one disk had it "
    "(rules/test_regressions.py::test_r7_release_of_a_permanent_lock_is_answered_only_when_a_majority_has_it)",
    566033095347: "as seed 338, and a revocation then found the tombstone and left it incomplete",
    299: "new members that had not copied yet answered each other's read of the register of permanent locks "
    "(node/engine/grants/test_locks.py::test_new_members_that_have_not_copied_yet_do_not_take_each_others_word_that_locks_are_free)",
    278: "a value that was never chosen was copied to a majority, beside a higher ballot: a limit in docs/protocol.md "
    "(rules/test_k.py::test_k5_of_two_copied_values_that_were_never_chosen_only_one_is_granted)",
    340352091428: "false alarm: a revocation was sent before its term was granted, and arrived after it",
    340352091758: "false alarm: a holder tried the endpoints of removed members, and the checker allowed no time",
    1595: "a holder stayed with a node that had resumed only some of its leases "
    "(client/transport/test_members_behind.py::test_a_holder_asks_further_nodes_while_its_new_node_lacks_one_of_its_leases)",
    2465: "a holder that needed a new ballot had moved to a node whose disk stalled "
    "(client/transport/test_members_behind.py::test_a_node_whose_disk_stalls_gets_a_holder_a_new_ballot_from_the_others)",
    788685174326: "a request of an abandoned connection reached the queue late, and took the lease from its holder "
    "(rules/test_holding_on.py::test_s4_a_late_request_of_an_abandoned_connection_takes_no_lease)",
    567999918983: "false alarm: the checker counted a copy that a crash had interrupted as a vote of the old epoch",
    439326465808: "false alarm: a late renewal reached an expired lease during a compaction "
    "(rules/test_k9.py::test_k9_a_late_renewal_prevents_a_drop_unless_another_candidate_has_a_promise)",
    439326465876: "false alarm: a node was back 5 ms after a power loss, and did not reset a holder's new connection",
}
