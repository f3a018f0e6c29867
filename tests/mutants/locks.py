"""Mutants of permanent locks and declarations after a recovery (F8, F9). The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

T = "node/engine/grants/test_locks.py::test_"
C = "node/lifecycle/test_carried.py::test_"

_LOCKS: Final = (
    ("an unconfirmed era grants permanent locks", "Candidates._items_of", "not candidate.is_barred", "True",
     f"{T}waiting_candidate_learns_the_command_and_gets_the_lock_after_the_confirmation"),
    ("a barred holder cannot continue its term", "Candidates._items_of", "candidate.held_term or ", "",
     f"{T}holder_of_a_timed_lease_can_move_after_it_is_declared_as_a_permanent_lock"),
    ("timed leases wait for the confirmation", "Locks.marked", "who.duration_ms is None and ", "",
     f"{T}timed_lease_does_not_wait_behind_a_barred_candidate"),
    ("a transfer grants a barred lock", "_find_successor", " if not candidate.is_barred", "",
     f"{T}handover_grants_no_permanent_lock"),
    ("a new declaration does not bar a candidate", "Admission._apply_declaration", "self._locks.marked(redeclared)",
     "redeclared", f"{T}candidate_is_barred_when_its_lease_is_declared_as_a_permanent_lock"),
    ("a holder steps down for a barred candidate", "Presence.waiting", "lease.queue.eligible()", "lease.queue",
     f"{T}holder_is_not_asked_to_step_down_for_a_barred_candidate"),
    ("a silent candidate gets the lock at the confirmation", "on_candidates_changed",
     "pause_queue(step, Pause.YIELDING, 0)", "pass",
     f"{T}candidate_that_has_gone_silent_does_not_get_the_lock_at_the_confirmation"),
    ("a node trusts that its own copy has no register", "Locks.__init__", "driver.configuration.era == 0", "True",
     f"{T}member_that_lacks_the_register_waits_until_it_has_read_it"),
    ("a majority without the register hides it", "Reads._finish", "answer.value is not None", "False",
     f"{T}member_that_lacks_the_register_grants_no_permanent_lock"),
    ("an era of an earlier release waits", "Locks.look_up", "not reading.is_written", "False",
     f"{T}era_that_an_earlier_release_began_counts_as_confirmed"),
    ("a node does not look for a missed confirmation", "Locks._continue", "self.look_up(lambda missing: None)", "pass",
     f"{T}waiting_candidate_gets_the_lock_at_a_member_that_missed_the_confirmation"),
    ("a node looks for the register before its copy", "Locks._continue", "not self._driver.epoch or ", "",
     f"{T}new_members_that_have_not_copied_yet_do_not_take_each_others_word_that_locks_are_free"),
    ("a confirmation counts for any era", "Locks.confirm", "era != present", "False",
     f"{T}confirmation_of_another_era_changes_nothing"),
    ("nobody finishes an interrupted confirmation", "Locks._take", "self._is_confirmed = self._is_wanted = True",
     "self._is_confirmed = True", f"{T}confirmation_is_all_or_nothing_wherever_its_node_crashes"),
    ("a confirmation ends one batch of locks", "Locks._end_some", "self._end_some(keys)", 'self._finished("", "")',
     f"{T}confirmation_is_answered_when_all_carried_locks_have_ended"),
    ("a confirmation ends any lock", "Locks._end",
     "reading.state is ReadState.CHOSEN and not is_carried_lock(reading.value)",
     "(CARRIED_NONCE := reading.value.nonce) is None", f"{T}repeated_confirmation_keeps_a_lock_of_the_new_era"),
    ("a client of an earlier level gets a new message", "Locks._tell", " and session.level >= LOCKS_LEVEL", "",
     f"{T}client_of_an_earlier_level_waits_without_a_message"),
    ("a client continues a carried lock", "Admission.on_acquire", "holder.nonce == CARRIED_NONCE", "False",
     f"{T}nonce_of_carried_locks_cannot_acquire"),
    ("a pod releases a carried lock", "own_release", "message.nonce == CARRIED_NONCE", "False",
     "node/engine/requests/test_permissions.py::test_pod_may_send_only_requests_about_its_own_namespace_and_itself"),
    ("a new era begins confirmed", "first_records", "if configuration.era:", "if False:",
     f"{C}every_era_but_the_first_begins_unconfirmed"),
    ("a held lock is not carried", "_survives", "value.is_permanent", "False",
     f"{T}name_of_a_carried_lock_is_not_granted_as_a_timed_lease"),
    ("a declared lock is not carried", "first_records", "_declares_lock(one.value)", "False",
     f"{C}only_the_newest_declaration_makes_a_lock"),
    ("a ballot of an earlier era wins a merge", "_order", "one.era, one.ballot", "one.ballot, one.era",
     f"{C}later_era_wins_and_then_the_higher_ballot"),
    ("the order of copies decides a merge", "_order", "_encode(one.value)", 'b""',
     f"{C}disks_of_an_era_that_was_founded_twice_merge_in_any_order"),
    ("a declaration stays carried", "Declarations._store_declaration", "self.carried.discard(name)", "pass",
     f"{T}declaration_is_listed_as_carried_until_it_is_declared_again"),
)  # fmt: skip

LOCKS: Final = tuple((name, BESIDES, place, old, new, (test,)) for name, place, old, new, test in _LOCKS)
