"""Mutants for the handling of permanent locks and lease declarations after a recovery (F8, F9).

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final

from mutants.around import NO_RULE

GRANTS = "node/engine/grants/test_locks.py::test_"
CARRIED = "node/lifecycle/test_carried.py::test_"

_LOCKS: Final = (
    ("an unconfirmed era grants permanent locks", "Candidates._items_of", "not candidate.is_barred", "True",
     f"{GRANTS}candidate_learns_that_recovery_blocks_permanent_locks_and_gets_lock_once_they_are_unblocked"),
    ("a barred holder cannot continue its term", "Candidates._items_of", "candidate.held_term or ", "",
     f"{GRANTS}holder_can_switch_nodes_after_timed_lease_is_redeclared_as_permanent"),
    ("timed leases wait for the confirmation", "Locks.marked", "who.duration_ms is None and ", "",
     f"{GRANTS}timed_lease_is_granted_after_recovery_while_earlier_request_for_permanent_lock_is_blocked"),
    ("a transfer grants a barred lock", "_find_successor", " if not candidate.is_barred", "",
     f"{GRANTS}handover_does_not_grant_permanent_lock_while_locks_are_blocked_after_recovery"),
    ("a new declaration does not bar a candidate", "Admission._apply_declaration", "self._locks.marked(redeclared)",
     "redeclared", f"{GRANTS}waiting_candidate_is_blocked_after_recovery_when_lease_is_redeclared_as_permanent"),
    ("a holder steps down for a barred candidate", "Presence.waiting", "lease.queue.eligible()", "lease.queue",
     f"{GRANTS}holder_is_not_asked_to_step_down_for_candidate_whose_lock_request_is_blocked_after_recovery"),
    ("a silent candidate gets the lock at the confirmation", "on_candidates_changed",
     "pause_queue(step, Pause.YIELDING, 0)", "pass",
     f"{GRANTS}unresponsive_candidate_is_skipped_when_permanent_locks_are_unblocked_after_recovery"),
    ("a node trusts that its own copy has no register", "Locks.__init__", "driver.configuration.era == 0", "True",
     f"{GRANTS}recovered_node_waits_for_quorum_read_if_it_does_not_know_whether_locks_are_blocked"),
    ("a majority without the register hides it", "Reads._finish", "answer.value is not None", "False",
     f"{GRANTS}recovered_node_grants_no_permanent_lock_if_it_does_not_know_whether_locks_are_blocked"),
    ("an era of an earlier release waits", "Locks.look_up", "not reading.is_written", "False",
     f"{GRANTS}cluster_recovered_by_older_version_does_not_block_permanent_locks"),
    ("a node does not look for a missed confirmation", "Locks._continue", "self.look_up(lambda missing: None)", "pass",
     f"{GRANTS}waiting_candidate_gets_permanent_lock_even_if_its_node_missed_the_command_that_unblocked_locks"),
    ("a node looks for the register before its copy", "Locks._continue", "not self._driver.epoch or ", "",
     f"{GRANTS}new_members_do_not_grant_locks_before_copying_state_from_old_members"),
    ("a confirmation counts for any era", "Locks.confirm", "era != present", "False",
     f"{GRANTS}confirm_locks_command_for_wrong_recovery_is_rejected_and_changes_nothing"),
    ("an interrupted confirmation is never finished", "Locks._take", "self._is_confirmed = self._is_wanted = True",
     "self._is_confirmed = True", f"{GRANTS}confirm_locks_command_is_atomic_when_node_crashes_at_any_point"),
    ("a confirmation ends only one batch of locks", "Locks._end_some", "self._end_some(keys)", 'self._finished("", "")',
     f"{GRANTS}confirm_locks_command_returns_after_all_recovered_locks_are_released"),
    ("a confirmation ends any lock", "Locks._end",
     "reading.state is ReadState.CHOSEN and not is_carried_lock(reading.value)",
     "(CARRIED_NONCE := reading.value.nonce) is None",
     f"{GRANTS}repeating_the_confirm_locks_command_preserves_lock_granted_after_recovery"),
    ("a client of an earlier level gets a new message", "Locks._tell", " and session.level >= LOCKS_LEVEL", "",
     f"{GRANTS}older_client_gets_no_explanation_while_permanent_locks_are_blocked_after_disaster_recovery"),
    ("a client continues a carried lock", "Admission.on_acquire", "holder.nonce == CARRIED_NONCE", "False",
     f"{GRANTS}acquire_rejects_nonce_reserved_for_recovered_locks"),
    ("a pod releases a carried lock", "own_release", "message.nonce == CARRIED_NONCE", "False",
     "node/engine/requests/test_permissions.py::test_pod_may_send_only_requests_about_its_own_namespace_and_itself"),
    ("a new era begins confirmed", "first_records", "if configuration.era:", "if False:",
     f"{CARRIED}permanent_locks_are_blocked_after_recovery_but_not_after_first_bootstrap"),
    ("a held lock is not carried", "_survives", "value.is_permanent", "False",
     f"{GRANTS}lock_held_before_recovery_is_not_granted_as_timed_lease_until_admin_unblocks_locks"),
    ("a declared lock is not carried", "first_records", "_declares_lock(one.value)", "False",
     f"{CARRIED}recovery_creates_lock_only_if_lease_was_last_declared_as_permanent"),
    ("a ballot of an earlier era wins a merge", "_order", "one.era, one.ballot", "one.ballot, one.era",
     f"{CARRIED}merging_registers_prefers_value_from_later_recovery_then_higher_ballot"),
    ("the order of copies decides a merge", "_order", "_encode(one.value)", 'b""',
     f"{CARRIED}merge_of_conflicting_values_with_same_ballot_is_order_independent"),
    ("a declaration stays carried", "Declarations._store_declaration", "self.carried.discard(name)", "pass",
     f"{GRANTS}lease_declaration_is_marked_as_carried_over_from_recovery_until_redeclared"),
)  # fmt: skip

LOCKS: Final = tuple((name, NO_RULE, place, old, new, (test,)) for name, place, old, new, test in _LOCKS)
