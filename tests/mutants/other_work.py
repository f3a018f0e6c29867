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
     f"{C}s10_a_candidate_costs_no_more_steps_in_a_long_queue[cancel-400-None-True]"),
    ("each arrival dates its whole ReplicaSet", "Candidates._with_updated_ages",
     "len(replicas) <= REPLICAS_MAX", "True",
     f"{C}a_late_replica_dates_only_a_small_replica_set"),
    ("a holder loses its place at the head", "Candidates.ranked", "not entry.candidate.held_term and ", "",
     f"{C}a_holder_stays_first_when_another_candidate_is_pinned"),
    ("a turn has no limit of messages", "TurnBudget._work", "self._messages < self._messages_max", "True",
     f"{N}s10_all_clients_share_the_messages_of_one_turn"),
    ("a turn has no limit of time", "TurnBudget._work", "now_us - began_us < TURN_US", "True",
     f"{N}s10_slow_requests_end_a_turn_early"),
    ("a keepalive passes a cancel", "Inbox.put", "self._barriers or ", "",
     f"{N}s10_a_keepalive_passes_the_waiting_requests_but_no_cancel"),
    ("a renewal waits behind other messages", "Inbox.put", "kind in _URGENT or ", "",
     f"{N}s10_a_renewal_passes_the_waiting_messages_of_a_member"),
    ("the end of a connection drops its release", "Inbox.end", "self._others.append", "self._others.appendleft",
     f"{N}s9_a_release_behind_a_flood_is_handled_although_its_client_has_left"),
    ("a flood starts reads without a limit", "Inbox._must_wait", "not self.turns.is_busy()", "True",
     f"{N}s10_a_flood_of_reads_waits_for_the_members_and_others_do_not"),
    ("bulk data is written before a renewal", "Connection._flush", "(is_last or not self.is_congested)", "True",
     f"{N}s10_a_renewal_passes_bulk_data_that_a_member_has_not_read"),
    ("a job runs in one step", "in_steps", "done >= STEP_ITEMS", "False",
     f"{B}s10_the_longest_turn_does_not_grow_with_the_leases[close]"),
    ("a prefix watch ignores a slow reader", "ChosenValues.replay", "if is_congested():", "if False:",
     f"{B}a_prefix_watch_gets_every_lease_at_the_pace_of_its_client"),
    ("all overdue ballots end in one turn", "Driver._expire_old", "islice(overdue, STEP_ITEMS)", "overdue",
     f"{B}s10_ballots_that_time_out_together_end_in_steps"),
    ("a silent candidate counts as present", "Presence._has_spoken", "return silent_ms <= within_ms", "return True",
     f"{P}s13_a_frozen_candidate_deposes_nobody_until_it_answers"),
    ("the first candidate that answers is named", "Preferences._look_at.on_read", "best in found.waiting",
     "bool(found.waiting)", f"{P}the_best_candidate_that_answers_is_named"),
    ("a transfer does not ask its successor", "Transfers.ask", "if successor:", "if False:",
     f"{P}s13_a_transfer_needs_an_answer_of_the_named_successor"),
    ("a release names a frozen successor", "Presence.check_successor.check", 'on_end("")', "on_end(successor)",
     f"{P}s5_a_release_does_not_hand_the_lease_to_a_frozen_successor"),
    ("a late request reaches the next holder", "Transfers._deliver.on_read", "term not in (0, value.term)", "False",
     f"{P}s13_a_request_for_an_earlier_term_deposes_nobody"),
    ("a waiting request follows the lease", "Transfers._deliver.on_read", "request._replace(term=value.term)",
     "request", f"{P}s13_a_request_that_waits_for_a_lost_holder_does_not_reach_the_next_one"),
    ("the successor from a member is not cleaned", "Transfers.on_step_down", "plain_name(message.successor)",
     "message.successor", f"{R}the_successor_of_a_request_to_step_down_is_plain[line]"),
    ("the successor from a node is not cleaned", "Lease.successor",
     "plain_line(self._campaign.successor[:IDENTITY_CHARS_MAX])", "self._campaign.successor",
     f"{K}a_successor_from_an_older_node_is_made_plain"),
)  # fmt: skip

OTHER_WORK: Final = tuple((name, BESIDES, place, old, new, (test,)) for name, place, old, new, test in _OTHER_WORK)
