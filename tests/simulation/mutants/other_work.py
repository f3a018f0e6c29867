"""Mutants for the limits on the work that clients can cause, for step-down requests, and for text that nodes relay."""

from typing import Final

from simulation.mutants.around import NO_RULE

CANDIDATES = "node/engine/lease/test_candidates.py::test_"
PRESENCE = "node/engine/grants/test_presence.py::test_"
RELAYED = "node/engine/core/test_relayed.py::test_"
INBOX = "node/test_inbox.py::test_"
BACKGROUND = "node/engine/core/test_background.py::test_"
CLEANUP = "client/test_cleanup.py::test_"

_OTHER_WORK: Final = (
    ("a cancel scans the whole queue", "on_acquire_cancelled", "lease.queue.get(event.session, event.request)",
     "{request_key(one): one for one in lease.queue}.get(cancelled)",
     f"{CANDIDATES}cost_per_candidate_stays_bounded_as_queue_grows[cancel-400-None-True]"),
    ("each new candidate updates its whole ReplicaSet", "Candidates._with_updated_ages",
     "len(replicas) <= REPLICAS_MAX", "True",
     f"{CANDIDATES}replicaset_age_is_computed_from_a_limited_number_of_candidates"),
    ("a holder loses its place at the head", "Candidates.ranked", "not entry.candidate.held_term and ", "",
     f"{CANDIDATES}holder_is_second_in_queue_when_another_candidate_is_pinned_to_front"),
    ("a turn has no message limit", "TurnBudget._work", "self._messages < self._messages_max", "True",
     f"{INBOX}s10_message_limit_per_event_loop_iteration_is_shared_by_all_clients"),
    ("a turn has no time limit", "TurnBudget._work", "now_us - began_us < TURN_US", "True",
     f"{INBOX}s10_request_handling_yields_when_time_budget_is_used_up"),
    ("a keepalive overtakes a cancel", "Inbox.put", "self._barriers or ", "",
     f"{INBOX}s10_keepalive_skips_the_request_queue_unless_a_cancellation_is_queued"),
    ("a renewal waits behind other messages", "Inbox.put", "kind in _URGENT or ", "",
     f"{INBOX}s10_renewal_is_handled_before_queued_peer_messages"),
    ("the end of a connection drops its release", "Inbox.end", "self._others.append", "self._others.appendleft",
     f"{INBOX}s9_queued_release_request_is_handled_after_client_disconnects"),
    ("a flood starts reads without a limit", "Inbox._must_wait", "not self.turns.is_busy()", "True",
     f"{INBOX}s10_read_flood_is_throttled_without_blocking_other_clients"),
    ("bulk data is written before a renewal", "Connection._flush", "(is_last or not self.is_congested)", "True",
     f"{INBOX}s10_renewal_is_sent_before_bulk_data_queued_for_slow_peer"),
    ("a job runs in one step", "in_steps", "done >= STEP_ITEMS", "False",
     f"{BACKGROUND}work_per_callback_does_not_grow_with_number_of_leases[close]"),
    ("a prefix watch ignores a slow reader", "Replay._from_memory", "if self._is_congested():", "if False:",
     f"{BACKGROUND}prefix_watch_pauses_for_slow_client_and_delivers_every_lease"),
    ("all overdue ballots end in one turn", "Driver._expire_old", "islice(overdue, STEP_ITEMS)", "overdue",
     f"{BACKGROUND}simultaneous_ballot_timeouts_are_processed_in_batches"),
    ("a silent candidate counts as present", "Presence._has_spoken", "return silent_ms <= within_ms", "return True",
     f"{PRESENCE}s13_holder_is_not_asked_to_step_down_until_frozen_candidate_responds"),
    ("the first candidate that answers is named", "Preferences._look_at.on_read", "best in found.waiting",
     "bool(found.waiting)", f"{PRESENCE}best_responsive_candidate_is_named_as_successor"),
    ("a transfer does not ask its successor", "Transfers.ask", "if successor:", "if False:",
     f"{PRESENCE}s13_transfer_requires_response_from_named_successor"),
    ("a release names a frozen successor", "Presence.check_successor.check", 'on_end("")', "on_end(successor)",
     f"{PRESENCE}s5_release_does_not_transfer_lease_to_frozen_successor"),
    ("a late request reaches the next holder", "Transfers._deliver.on_read", "term not in (0, value.term)", "False",
     f"{PRESENCE}s13_step_down_request_for_earlier_term_is_rejected"),
    ("a waiting request applies to a later term", "Transfers._deliver.on_read", "request._replace(term=value.term)",
     "request", f"{PRESENCE}s13_new_holder_does_not_receive_a_step_down_request_meant_for_its_predecessor"),
    ("a successor's name from a member is not sanitised", "Transfers.on_step_down", "plain_name(message.successor)",
     "message.successor", f"{RELAYED}successor_name_in_step_down_request_is_sanitized[line]"),
    ("a successor's name from a node is not sanitised", "Lease.successor",
     "plain_line(self._campaign.successor[:IDENTITY_CHARS_MAX])", "self._campaign.successor",
     f"{CLEANUP}client_sanitizes_the_successor_name_sent_by_a_node"),
)  # fmt: skip

OTHER_WORK: Final = tuple((name, NO_RULE, place, old, new, (test,)) for name, place, old, new, test in _OTHER_WORK)
