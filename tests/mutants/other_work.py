"""Mutants of the bounds on other clients' work, of requests to step down, and of relayed text."""

from typing import Final

from mutants.around import BESIDES

C = "node/engine/lease/test_candidates.py::test_"
P = "node/engine/grants/test_presence.py::test_"
R = "node/engine/core/test_relayed.py::test_"
N = "node/test_inbox.py::test_"
B = "node/engine/core/test_background.py::test_"
K = "client/test_cleanup.py::test_"

_OTHER_WORK: Final = (
    ("a cancel walks the queue", "on_acquire_cancelled", "lease.queue.get(event.session, event.request)",
     "{request_key(one): one for one in lease.queue}.get(cancelled)",
     f"{C}cost_per_candidate_stays_bounded_as_queue_grows[cancel-400-None-True]"),
    ("each arrival dates its whole ReplicaSet", "Candidates._with_updated_ages",
     "len(replicas) <= REPLICAS_MAX", "True",
     f"{C}replicaset_age_ignores_pods_that_join_after_replica_limit_is_reached"),
    ("a holder loses its place at the head", "Candidates.ranked", "not entry.candidate.held_term and ", "",
     f"{C}holder_is_second_in_queue_when_another_candidate_is_pinned_to_front"),
    ("a turn has no limit of messages", "TurnBudget._work", "self._messages < self._messages_max", "True",
     f"{N}s10_clients_share_one_message_budget_per_loop_iteration"),
    ("a turn has no limit of time", "TurnBudget._work", "now_us - began_us < TURN_US", "True",
     f"{N}s10_request_handling_yields_when_time_budget_is_used_up"),
    ("a keepalive passes a cancel", "Inbox.put", "self._barriers or ", "",
     f"{N}s10_keepalive_is_handled_before_queued_requests_except_cancellations"),
    ("a renewal waits behind other messages", "Inbox.put", "kind in _URGENT or ", "",
     f"{N}s10_renewal_is_handled_before_queued_peer_messages"),
    ("the end of a connection drops its release", "Inbox.end", "self._others.append", "self._others.appendleft",
     f"{N}s9_queued_release_is_handled_after_client_disconnects"),
    ("a flood starts reads without a limit", "Inbox._must_wait", "not self.turns.is_busy()", "True",
     f"{N}s10_read_flood_is_throttled_without_blocking_other_clients"),
    ("bulk data is written before a renewal", "Connection._flush", "(is_last or not self.is_congested)", "True",
     f"{N}s10_renewal_is_sent_before_bulk_data_queued_for_slow_peer"),
    ("a job runs in one step", "in_steps", "done >= STEP_ITEMS", "False",
     f"{B}work_per_callback_does_not_grow_with_number_of_leases[close]"),
    ("a prefix watch ignores a slow reader", "ChosenValues.replay", "if is_congested():", "if False:",
     f"{B}prefix_watch_pauses_for_slow_client_and_delivers_every_lease"),
    ("all overdue ballots end in one turn", "Driver._expire_old", "islice(overdue, STEP_ITEMS)", "overdue",
     f"{B}simultaneous_ballot_timeouts_are_processed_in_batches"),
    ("a silent candidate counts as present", "Presence._has_spoken", "return silent_ms <= within_ms", "return True",
     f"{P}s13_frozen_candidate_causes_no_step_down_until_it_responds"),
    ("the first candidate that answers is named", "Preferences._look_at.on_read", "best in found.waiting",
     "bool(found.waiting)", f"{P}best_responsive_candidate_is_named_as_successor"),
    ("a transfer does not ask its successor", "Transfers.ask", "if successor:", "if False:",
     f"{P}s13_transfer_requires_response_from_named_successor"),
    ("a release names a frozen successor", "Presence.check_successor.check", 'on_end("")', "on_end(successor)",
     f"{P}s5_release_does_not_transfer_lease_to_frozen_successor"),
    ("a late request reaches the next holder", "Transfers._deliver.on_read", "term not in (0, value.term)", "False",
     f"{P}s13_step_down_request_for_earlier_term_is_rejected"),
    ("a waiting request follows the lease", "Transfers._deliver.on_read", "request._replace(term=value.term)",
     "request", f"{P}s13_step_down_for_disconnected_holder_is_not_sent_to_next_holder"),
    ("the successor from a member is not cleaned", "Transfers.on_step_down", "plain_name(message.successor)",
     "message.successor", f"{R}successor_name_in_step_down_request_is_sanitized[line]"),
    ("the successor from a node is not cleaned", "Lease.successor",
     "plain_line(self._campaign.successor[:IDENTITY_CHARS_MAX])", "self._campaign.successor",
     f"{K}successor_name_from_older_node_is_escaped_and_truncated"),
)  # fmt: skip

OTHER_WORK: Final = tuple((name, BESIDES, place, old, new, (test,)) for name, place, old, new, test in _OTHER_WORK)
