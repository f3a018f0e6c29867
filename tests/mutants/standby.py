"""Mutants of the handover in one round trip. The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

T = "node/engine/lease/test_standby.py::test_"

STANDBY: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a standby proposes without a release", "S7", "usable_promises",
     " or not standby.is_released", "", (f"{T}the_end_of_the_own_timer_does_not_let_a_standby_propose",)),
    ("a standby ignores a later ballot of the holder", "S7", "on_standby_prepared",
     " == event.prepared.accepted", "", (f"{T}the_release_of_an_earlier_ballot_does_not_end_a_later_one",)),
    ("any release lets a standby propose", "S7", "record_release",
     " and standby.accepted == ballot", "",
     (f"{T}the_release_of_a_ballot_that_waits_for_the_disk_does_not_end_the_holder",)),
    ("a standby ballot is kept after it has proposed", "H11", "start_ballot",
     "if lease.standby is not None:", "if False:", (f"{T}a_standby_ballot_proposes_once",)),
    ("a prepared ballot ignores the floor of terms", "H22", "Leases._start_ballot",
     "driver.configuration.floor", "0", (f"{T}a_ballot_that_was_prepared_in_advance_keeps_to_the_floor_of_terms",)),
    ("a node stands by beside a member that would stop renewing", "S2", "Leases._order",
     "driver.epochs.get(peer)", "True", (f"{T}nobody_stands_by_unless_all_members_can_take_part",)),
    ("a standby interrupts a grant", BESIDES, "_may_stand_by",
     "is_chosen and ", "", (f"{T}nobody_stands_by_before_the_grant_has_a_majority",)),
    ("a node stands by for a candidate that may not be the best", BESIDES, "_may_stand_by",
     "is_in_turn and ", "", (f"{T}a_better_candidate_comes_before_the_order_of_nodes",)),
    ("a standby replaces that of an earlier node", BESIDES, "plan_or_start",
     "not 0 < order.promised_place < order.place", "True", (f"{T}the_nodes_with_candidates_take_turns",)),
    ("nobody waits for the node that stands by", BESIDES, "_schedule_handover",
     "STANDBY_GRACE_STEPS * order.step_ms", "0", (f"{T}the_nodes_with_candidates_take_turns",)),
    ("a node that stores the holder late does not stand by", BESIDES, "Leases.on_accepted",
     "view.ballot == record.accepted", "False", (f"{T}a_node_that_stores_the_holder_late_stands_by",)),
    ("a refused Accept waits for a member that is down", "S6", "Attempt._end_if_nobody_can_accept",
     "self.awaited <= self.accepted | self.nacks", "False",
     ("node/engine/lease/test_queue.py::test_a_refused_accept_does_not_wait_for_a_member_that_is_down",)),
)  # fmt: skip
