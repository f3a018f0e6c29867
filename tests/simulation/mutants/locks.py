"""Mutants for the handling of permanent locks and lease declarations after a recovery (F8, F9).

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final

from simulation.mutants.around import NO_RULE

GRANTS = "node/engine/grants/test_locks.py::test_"
CARRIED = "node/lifecycle/test_carried.py::test_"

_LOCKS: Final = (
    ("an unconfirmed era grants permanent locks", "Candidates._items_of", "not candidate.is_barred", "True",
     f"{GRANTS}candidate_waits_after_recovery_until_an_admin_unblocks_permanent_locks"),
    ("a barred holder cannot continue its term", "Candidates._items_of", "candidate.held_term or ", "",
     f"{GRANTS}holder_can_switch_nodes_after_timed_lease_is_redeclared_as_permanent"),
    ("timed leases wait for the confirmation", "Locks.marked", "who.duration_ms is None and ", "",
     f"{GRANTS}blocked_request_for_a_permanent_lock_does_not_delay_a_timed_lease"),
    ("a transfer grants a barred lock", "_find_successor", " if not candidate.is_barred", "",
     f"{GRANTS}successor_does_not_get_a_permanent_lock_while_locks_are_blocked"),
    ("a new declaration does not bar a candidate", "Admission._apply_declaration", "self._locks.marked(redeclared)",
     "redeclared", f"{GRANTS}making_a_lease_permanent_after_recovery_blocks_its_waiting_candidate"),
    ("a holder steps down for a barred candidate", "Presence.waiting", "lease.queue.eligible()", "lease.queue",
     f"{GRANTS}preferred_candidate_does_not_preempt_the_holder_while_locks_are_blocked"),
    ("a silent candidate gets the lock at the confirmation", "on_candidates_changed",
     "pause_queue(step, Pause.YIELDING, 0)", "pass",
     f"{GRANTS}unresponsive_candidate_is_skipped_when_permanent_locks_are_unblocked"),
    ("a node trusts that its own copy has no register", "Locks.__init__", "driver.configuration.era == 0", "True",
     f"{GRANTS}lock_request_stays_pending_while_the_node_cannot_check_if_locks_are_blocked"),
    ("a majority without the register hides it", "Reads._finish", "answer.value is not None", "False",
     f"{GRANTS}permanent_locks_are_blocked_even_on_a_node_that_lacks_the_recovery_record"),
    ("an era of an earlier release waits", "Locks.look_up", "not reading.is_written", "False",
     f"{GRANTS}cluster_recovered_by_older_version_does_not_block_permanent_locks"),
    ("a node does not look for a missed confirmation", "Locks._continue", "self.look_up(lambda missing: None)", "pass",
     f"{GRANTS}waiting_candidate_gets_the_lock_once_locks_are_unblocked_through_another_node"),
    ("a node looks for the register before its copy", "Locks._continue", "not self._driver.epoch or ", "",
     f"{GRANTS}new_members_do_not_grant_locks_before_copying_state_from_old_members"),
    ("a confirmation counts for any era", "Locks.confirm", "era != present", "False",
     f"{GRANTS}request_to_unblock_locks_is_rejected_if_it_has_the_wrong_recovery_number"),
    ("an interrupted confirmation is never finished", "Locks._take", "self._is_confirmed = self._is_wanted = True",
     "self._is_confirmed = True", f"{GRANTS}unblocking_locks_is_atomic_even_if_the_node_crashes"),
    ("a confirmation ends only one batch of locks", "Locks._end_some", "self._end_some(keys)", 'self._finished("", "")',
     f"{GRANTS}unblocking_locks_releases_every_lock_that_was_held_before_recovery"),
    ("a confirmation ends any lock", "Locks._end",
     "reading.state is ReadState.CHOSEN and not is_carried_lock(reading.value)",
     "(CARRIED_NONCE := reading.value.nonce) is None",
     f"{GRANTS}unblocking_locks_a_second_time_does_not_release_a_newly_granted_lock"),
    ("a client of an earlier level gets a new message", "Locks._tell", " and session.level >= LOCKS_LEVEL", "",
     f"{GRANTS}older_client_is_not_notified_that_permanent_locks_are_blocked"),
    ("a client continues a carried lock", "Admission.on_acquire", "holder.nonce == CARRIED_NONCE", "False",
     f"{GRANTS}acquire_rejects_nonce_reserved_for_recovered_locks"),
    ("a pod releases a carried lock", "own_release", "message.nonce == CARRIED_NONCE", "False",
     "node/engine/requests/test_permissions.py::test_pod_may_send_requests_only_about_itself_or_its_own_namespace"),
    ("a new era begins confirmed", "first_records", "if configuration.era:", "if False:",
     f"{CARRIED}permanent_locks_are_blocked_after_recovery_but_not_after_first_bootstrap"),
    ("a held lock is not carried", "_survives", "value.is_permanent", "False",
     f"{GRANTS}lock_from_before_recovery_stays_held_until_an_admin_unblocks_locks"),
    ("a declared lock is not carried", "first_records", "_declares_lock(one.value)", "False",
     f"{CARRIED}recovery_creates_lock_only_if_lease_was_last_declared_as_permanent"),
    ("a ballot of an earlier era wins a merge", "_order", "one.era, one.ballot", "one.ballot, one.era",
     f"{CARRIED}merging_registers_keeps_the_most_recent_value"),
    ("the order of copies decides a merge", "_order", "_encode(one.value)", 'b""',
     f"{CARRIED}merge_of_conflicting_values_with_same_ballot_is_order_independent"),
    ("a declaration stays carried", "Declarations._store_declaration", "self.carried.discard(name)", "pass",
     f"{GRANTS}declaration_is_marked_as_recovered_until_the_lease_is_declared_again"),
)  # fmt: skip

LOCKS: Final = tuple((name, NO_RULE, place, old, new, (test,)) for name, place, old, new, test in _LOCKS)
