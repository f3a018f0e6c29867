"""Regression seeds, each with a description of the failure that it exposed. CI runs them.

A seed's behavior changes whenever the simulator's random choices do, so each bug also has a directed test.
"""

FOUND = {
    108: "a silent candidate was probed before each ballot, using a ballot that its own partially accepted lock "
    "rejected "
    "(rules/test_ends.py::test_candidate_is_elected_even_if_its_first_proposal_reached_only_one_node)",
    182: "a candidate whose guard blocked another client's repeated releases never got a turn between them "
    "(rules/test_ends.py::test_blocked_release_requests_do_not_starve_candidate)",
    78: "a release that a guard blocked was retried repeatedly, ahead of the revocation that would have lifted the "
    "guard "
    "(rules/test_ends.py::test_revocation_does_not_wait_for_blocked_release_request)",
    404: "a late grant for an abandoned campaign was renewed although no client held it "
    "(client/core/test_session.py::test_stale_grant_is_released_when_campaign_is_abandoned)",
    387: "a holder's second request at another node was stuck behind a candidate whose attempts timed out "
    "(rules/test_regressions.py::test_holder_can_reacquire_its_permanent_lock_while_queued_behind_a_candidate); "
    "later, a release that named its term left the lock with a request that its client had left behind "
    "(rules/test_s20.py::test_s20_only_a_lock_that_a_left_request_could_strand_is_released_without_its_term)",
    51: "an acquire was never answered: the timer of a forgotten vacancy displaced its attempt "
    "(rules/test_regressions.py::test_lease_can_be_acquired_immediately_after_a_durable_release)",
    0: "a node with a rolled-back disk was accepted after one more restart "
    "(rules/test_regressions.py::test_h24_h33_peer_with_rolled_back_disk_is_rejected_permanently)",
    56: "as seed 0, and acknowledged terms were lost as a result",
    268: "a permanent lock needed manual repair after a member was lost during its release "
    "(rules/test_regressions.py::test_r1_permanent_lock_becomes_available_although_one_node_missed_its_release)",
    828115313613: "a delayed request elected a candidate that had already held and released the lease at another node "
    "(rules/test_regressions.py::test_h18_acquire_request_cannot_reuse_the_nonce_of_a_released_lease)",
    828115314137: "as seed 828115313613, at a node where the candidate had waited earlier "
    "(rules/test_regressions.py::test_h18_released_lease_is_not_granted_to_an_abandoned_request)",
    107695917937: "a delayed hello from an earlier incarnation was treated as proof of a rolled-back disk "
    "(rules/test_regressions.py::test_h24_delayed_handshake_from_before_a_restart_is_not_mistaken_for_a_rollback)",
    107695917467: "false alarm: the referee predicted a holder's deadline from the clock of a suspended machine",
    393953241349: "an incomplete release of a permanent lock, known to one of three members, was found only by chance "
    "(rules/test_regressions.py::test_r1_node_waits_for_slow_member_that_knows_lock_was_released)",
    309982587658: "each revocation postponed the check for an incomplete release of a permanent lock "
    "(rules/test_regressions.py::test_r1_node_detects_a_released_lock_even_while_new_candidates_keep_arriving)",
    243963935224: "false alarm: a member let a ballot pass and immediately promised its own, "
    "and the referee saw only the second",
    10815233378: "false alarm: the simulated network rounded timestamps, which reordered a stream "
    "(sim/test_network.py::test_stream_preserves_order_despite_floating_point_rounding)",
    217627956996: "a watch at a node with no record of the lease reported the end of a term but not its start "
    "(node/engine/core/test_chosen.py::test_watcher_must_resync_if_the_node_missed_earlier_terms_of_the_lease)",
    629469487966: "false alarm: a value that a node reads, because it may not store it, was counted as stored",
    828115313773: "false alarm: the linearizability search gave up on 23 concurrent reads "
    "(sim/test_linearizability.py::test_checker_handles_many_long_concurrent_reads)",
    9: "false alarm: all peers rejected a member with a rolled-back disk, and the judge reported its guard as missing",
    224: "false alarm: a member promised for a register that a compaction had dropped, but not yet removed from its "
    "disk",
    338: "the release of a permanent lock was confirmed while only one disk had it "
    "(rules/test_regressions.py::test_r7_release_of_permanent_lock_is_acknowledged_only_after_majority_accepts)",
    566033095347: "as seed 338, and a revocation then found the tombstone and left it incomplete",
    299: "new members that had not copied yet answered each other's read of the register of permanent locks "
    "(node/engine/grants/test_locks.py::test_new_members_do_not_grant_locks_before_copying_state_from_old_members)",
    278: "a value that was never chosen was copied to a majority, beside a higher ballot: a limit in the protocol "
    "(rules/test_k.py::test_k5_only_one_candidate_wins_when_an_epoch_change_interrupts_an_election)",
    340352091428: "false alarm: a revocation was sent before its term was granted, and arrived after it",
    340352091758: "false alarm: a holder tried the endpoints of removed members, and the checker allowed no time",
    1595: "a holder stayed with a node that had resumed only some of its leases "
    "(client/transport/test_members_behind.py::test_holder_keeps_lease_after_failover_to_node_that_has_no_record_of_it)",
    2465: "a holder that needed a new ballot had moved to a node whose disk stalled "
    "(client/transport/test_members_behind.py::test_holder_keeps_its_lease_after_failing_over_to_a_node_with_a_stalled_disk)",
    788685174326: "a request of an abandoned connection reached the queue late, and took the lease from its holder "
    "(rules/test_holding_on.py::test_s4_delayed_request_does_not_move_the_lease_back_to_an_old_connection)",
    567999918983: "false alarm: the checker counted a copy that a crash had interrupted as a vote of the old epoch",
    439326465808: "false alarm: a late renewal reached an expired lease during a compaction "
    "(rules/test_k9.py::test_k9_expired_lease_can_be_renewed_during_compaction_unless_it_is_promised_to_a_rival)",
    439326465876: "false alarm: a node was back 5 ms after a power loss, and did not reset a holder's new connection",
    35: "a release waited for the answer of a member that had restarted, and delayed the holder's next ballot "
    "(node/engine/core/test_driver_attempts.py::test_s6_running_attempt_is_repeated_to_a_member_that_connects)",
    740557953096: "false alarm: with 50 sessions, a simulated node tried to read the real machine's memory",
    890: "a holder waited for a hung node instead of dialing its restarted one again "
    "(client/transport/test_dialing.py)",
    117283240795: "false alarm: a repaired link caused a new ballot during a disk stall, while it still counted as cut",
    620: "a member with leases on disk never got the token keys that it had missed "
    "(rules/test_v.py::test_v3_member_gets_every_kind_of_register_that_it_has_missed)",
    699: "a late grant was confirmed under a ballot of an earlier epoch, although another member had a later holder "
    "(rules/test_k5.py::test_late_grant_of_an_earlier_epoch_is_not_used_beside_the_next_holder)",
    389: "false alarm: a node renewed, under a new ballot, the term that it had won for a client that had left",
    30934270243: "false alarm: two members with restored disks used the number of an earlier renewal again",
    30934270441: "a frame with a damaged length swallowed a member's answers, which still counted as signs of life "
    "(node/connections/test_connection.py::test_data_after_a_damaged_length_is_no_lasting_sign_of_life)",
    587: "a read from before a grant ended the permanent lock in a node's view "
    "(rules/test_wrong_no.py::test_s18_read_from_before_a_grant_does_not_end_it_in_the_view)",
    1010908918: "a read called a permanent lock vacant, although only one member had its end "
    "(rules/test_wrong_no.py::test_member_that_has_missed_a_lock_does_not_prove_its_end)",
    1010909179: "a view stayed vacant, because its node stored the holder after a read and its timer never ended",
    71201310: "false alarm: a node was started on a suspended machine, and ran while its clock stood still",
    172: "a holder renewed once more after a release by its nonce was confirmed",
    244: "a read named no holder of a permanent lock whose end only one member had",
    499: "a client held back the request that could complete a lock, behind a release that this lock blocked "
    "(rules/test_wrong_no.py::test_s17_release_that_a_half_written_lock_blocks_is_answered_after_one_ballot)",
    969902607032: "false alarm: a disk was restored although a member whose damage never came could not detect that",
    48: "a watch kept a term that was never chosen, and dropped the lower term of the holder "
    "(requests/test_freshness.py::test_s18_watch_returns_to_the_holder_from_a_term_that_was_never_chosen)",
    113976707384: "a read called a permanent lock vacant, although a majority had its end only under different ballots "
    "(rules/test_ends_of_locks.py::test_s19_lock_does_not_continue_after_its_end_was_reported)",
    113976707676: "a request that its client had left behind won a permanent lock after that nonce had released it "
    "(rules/test_missed_terms.py)",
    7029: "false alarm: a read in transition named the successor of a permanent lock, whose transfer was half written",
    403: "a lost lease was released at a node that had answered no keepalive yet, which skips the lock delay "
    "(client/core/test_ends.py::test_h23_lost_lease_is_not_released_at_a_node_that_has_answered_no_keepalive_yet)",
    596: "false alarm: after the faults, the network was too slow for a lease of 100 ms with a clock error of 10 %",
    951043274303: "false alarm: a stranger whose hello a new epoch had made acceptable asked in that epoch",
    91231846562: "a new epoch restarted the timer of a lease that a member showed as ended, and its view stayed wrong "
    "(rules/test_f10.py::test_member_that_took_a_held_lease_for_ended_shows_its_holder_after_an_epoch_change)",
    13: "a limit: a restart left a majority without the order of a release by nonce, and the holder continued",
    120: "a limit: the members that had the order of a release by nonce were replaced, and the holder continued",
    837386974891: "false alarm: a denial named the half written successor of a permanent lock, beside silent members "
    "(rules/test_ends_of_locks.py::test_denial_names_the_successor_of_a_lock_that_a_silent_member_may_have_completed)",
}
