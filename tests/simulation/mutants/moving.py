"""Mutants for the code that lets a holder switch nodes (S11). Each entry lists the fields of a ``Mutant``."""

from typing import Final

from simulation.mutants.around import NO_RULE


def _links(name: str) -> tuple[str, ...]:
    return (f"client/transport/test_links.py::test_{name}",)


def _reserve(name: str) -> tuple[str, ...]:
    return (f"client/transport/test_reserve.py::test_{name}",)


def _node(name: str) -> tuple[str, ...]:
    return (f"node/engine/grants/test_resume.py::test_{name}",)


PAUSE = _links("holder_stays_on_same_node_and_keeps_leases_when_all_nodes_pause")
ONE_REQUEST = _links("holder_renews_all_leases_in_one_request_to_another_node_when_its_node_hangs")
IN_PARTS = _links("holder_keeps_all_leases_while_moving_them_to_another_node_in_batches")
SENT_AWAY = _links("holder_stays_connected_after_goaway_while_other_nodes_are_down")
EARLIER = _links("resume_request_is_not_sent_to_older_nodes")
ONLY_THE_HOLDER = _node("resume_request_with_wrong_name_nonce_or_term_does_not_renew_lease")

MOVING: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a holder closes a silent connection", "S11", "SessionCore.tick", "if not self.is_holder and (", "if (", PAUSE),
    ("a holder that is sent away closes at once", "S11", "SessionCore._leave_node",
     "if not self.is_holder:", "if True:", SENT_AWAY),
    ("a renewal makes a client forget its node's shutdown", "S11", "Trust.confirmed",
     "if self.sent_away in (NO_MAJORITY, DISK_STALLED):", "if True:", SENT_AWAY),
    ("a client leaves a node that has regained its majority", "S11", "Trust.confirmed",
     "if self.sent_away in (NO_MAJORITY, DISK_STALLED):", "if False:", SENT_AWAY),
    ("a holder leaves a node that is only slow", "S11", "Links._choose_replacement",
     "best if core.reason_to_leave(now) or not core.trust.is_confirmed else None", "best", ONE_REQUEST),
    ("a holder waits for a new node that is cut off", "S11", "Links._choose_replacement",
     " or not core.trust.is_confirmed else", " else",
     _links("holder_skips_partitioned_node_after_its_own_node_is_killed")),
    ("a spare without a majority is kept", "S11", "Links._handle_spare_message",
     '"" if message.has_majority else NO_MAJORITY', '""',
     _links("holder_immediately_skips_node_that_reports_no_majority")),
    ("a node stays trusted after a failed keepalive", "S11", "SessionCore._on_kept_alive",
     "self.trust.is_confirmed = False",
     "pass",
     _links("holder_leaves_a_partitioned_node_even_if_the_node_sends_no_goaway")),
    ("a late keepalive gets the full timeout", "S11", "Trust.late_ms",
     "max(waited_ms, elapsed_ms(self._basis, now) - pace.period_ms)", "waited_ms",
     _links("briefly_paused_holder_still_fails_over_in_time_to_keep_its_lease")),
    ("the delay between dials ignores the remaining validity", "S11", "Dialing.next",
     "_holders(wait_ms)", "100",
     _links("holder_reaches_the_last_of_many_endpoints_in_time_to_keep_its_lease")),
    ("a load balancer is dialed once", "S11", "Dialing._connection_limit", "SAME_ENDPOINT_MAX if", "1 if",
     _links("holder_reconnects_through_a_load_balancer_until_a_node_responds")),
    ("a holder's last attempt takes all its time", "S11", "Dialing.next",
     "min(wait_ms, BACKOFF_FIRST_MS)", "wait_ms",
     ("client/transport/test_dialing.py::test_holder_dials_a_refusing_node_again_in_time_although_its_last_attempt_hangs",)),
    ("a holder's next round of dials waits for hung attempts", "S11", "Dialing.next",
     " or (is_holder and self._failed)", "", _links("refused_connection_is_retried_while_another_attempt_hangs")),
    ("a holder uses the short hello timeout", "S11", "SessionCore.hello_timeout_ms",
     "HOLDER_HELLO_TIMEOUT_MS if", "HELLO_TIMEOUT_MS if", _links("holder_waits_for_handshake_reply_from_busy_node")),
    ("a new node is asked for all leases at once", "S11", "SessionCore._move_more",
     " and len(self._moving) < MOVING_MAX", "", IN_PARTS),
    ("leases that wait to move are resumed only once", "S11", "SessionCore.tick",
     "self._resume(now)", "self._resumes.stop()", IN_PARTS),
    ("a lease that needs a ballot waits for its turn", "S11", "SessionCore._on_resumed",
     "self._send_acquire(campaign, now)", "pass",
     _links("leases_that_need_a_new_ballot_fail_over_without_waiting_for_a_batch")),
    ("a node of an earlier release is asked to resume", "S11", "SessionCore._on_hello",
     " if hello.level >= wire.RESUME_LEVEL else {}", "", EARLIER),
    ("a spare of an earlier release is asked to resume", "S11", "Link.can_resume",
     " and self.hello.level >= wire.RESUME_LEVEL", "", EARLIER),
    ("a holder dials although it has a reserve", "S11", "Links._search",
     "if asked and not self._is_searching:", "if False:",
     _reserve("holder_opens_a_new_reserve_connection_after_using_one_to_fail_over")),
    ("a silent reserve is kept", "S11", "Links._keep_reserve", "if link.is_probed:", "if False:",
     _reserve("reserve_connection_is_replaced_when_it_stops_responding")),
    ("the reserve is at the current node", "S11", "Links._keep_reserve", " and one.hello.member != member", "",
     _reserve("unusable_reserve_connection_is_closed_and_retried_with_backoff")),
    ("a spare of another cluster is used", "R8a", "Links._handle_spare_message",
     "self.core.why_unusable(message)", '""', _links("resume_request_is_not_sent_to_node_of_another_cluster")),
    ("a resumed lease counts from the answer", "R6c H16", "SessionCore.count",
     "asked.seq, asked.basis, now",
     "asked.seq, now, now", _links("r6_validity_after_failover_counts_from_when_the_renewal_was_sent")),
    ("a lease that failed to resume is extended", "R6b H34", "Resumes.answered",
     " if campaign.name not in names", "", _links("r6_lease_is_not_extended_if_the_node_cannot_resume_it")),
    ("a node resumes another nonce", "S11", "_duration_held", "value.holder.nonce == nonce and ", "", ONLY_THE_HOLDER),
    ("a node resumes another term", "S11", "_duration_held", "value.term == term and ", "", ONLY_THE_HOLDER),
    ("a node resumes an expired lease", "S11", "_duration_held",
     " or not register.is_live(now_ms)",
     "", _node("resume_request_does_not_restore_expired_released_or_preempted_lease")),
    ("a node resumes the lease of another pod", NO_RULE, "_duration_held",
     " and pod_uid in (None, value.holder.pod_uid)", "", _node("pod_can_resume_only_its_own_leases")),
)  # fmt: skip
