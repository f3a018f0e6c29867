"""Mutants for the lease handover that takes a single round trip. Each entry lists the fields of a ``Mutant``."""

from typing import Final

from simulation.mutants.around import NO_RULE

TEST = "node/engine/lease/test_standby.py::test_"

STANDBY: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a standby proposes without a release", "S7", "usable_promises",
     " or not standby.is_released", "",
     (f"{TEST}waiting_candidate_is_not_elected_if_the_lease_expires_only_on_its_own_node",)),
    ("a standby ignores a later ballot of the holder", "S7", "on_standby_prepared",
     " == event.prepared.accepted", "", (f"{TEST}stale_release_message_does_not_free_a_lease_that_was_reacquired",)),
    ("any release lets a standby propose", "S7", "record_release",
     " and standby.accepted == ballot", "",
     (f"{TEST}standby_node_ignores_a_release_message_for_an_unexpected_ballot",)),
    ("a standby ballot is kept after it has proposed", "H11", "start_ballot",
     "if lease.standby is not None:", "if False:",
     (f"{TEST}ballot_prepared_in_advance_is_used_for_only_one_proposal",)),
    ("a prepared ballot ignores the floor of terms", "H22", "Leases._start_ballot",
     "driver.configuration.floor", "0",
     (f"{TEST}ballot_prepared_in_advance_grants_a_term_above_the_configured_minimum",)),
    ("a node stands by although a member would stop renewing", "S2", "Leases._order",
     "driver.epochs.get(peer)", "True",
     (f"{TEST}no_ballot_is_prepared_in_advance_if_any_member_is_outdated_down_or_slow",)),
    ("a standby interrupts a grant", NO_RULE, "_may_stand_by",
     "is_chosen and ", "", (f"{TEST}node_does_not_prepare_next_ballot_until_current_grant_is_chosen",)),
    ("a node stands by for a candidate that may not be the best", NO_RULE, "_may_stand_by",
     "is_in_turn and ", "", (f"{TEST}preferred_or_ready_candidate_wins_even_if_another_node_is_next_in_line",)),
    ("a standby replaces that of an earlier node", NO_RULE, "plan_or_start",
     "not 0 < order.promised_place < order.place", "True",
     (f"{TEST}lease_rotates_among_nodes_with_waiting_candidates",)),
    ("other nodes do not wait for the node that stands by", NO_RULE, "_schedule_handover",
     "STANDBY_GRACE_STEPS * order.step_ms", "0", (f"{TEST}lease_rotates_among_nodes_with_waiting_candidates",)),
    ("a node that stores the holder late does not stand by", NO_RULE, "Leases.on_accepted",
     "view.ballot == record.accepted", "False",
     (f"{TEST}node_prepares_the_next_ballot_even_if_the_accept_message_arrives_late",)),
    ("a refused Accept waits for a member that is down", "S6", "Attempt._end_if_nobody_can_accept",
     "self.awaited <= self.accepted | self.nacks", "False",
     ("node/engine/lease/test_queue.py::test_rejected_accept_is_retried_without_waiting_for_crashed_member",)),
    ("a refused Accept waits for a member that stops meanwhile", "S6", "Driver.peer_changed",
     "running.attempt.on_member_down(member)", "pass",
     ("node/engine/lease/test_queue.py::test_rejected_accept_is_retried_if_the_other_member_stops_during_the_ballot",)),
)  # fmt: skip
