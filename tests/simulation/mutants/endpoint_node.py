"""Mutants for what the Lease endpoint needs from nodes and the SDK: ``renew`` (L3) and open declarations (L21).

Each entry lists the fields of a ``Mutant``.
"""

from typing import Final

from simulation.mutants.around import NO_RULE

CORE = "client/core/test_confirmations.py::test_l3_"
EXACT = "node/engine/grants/test_exact_reads.py::test_"
OPENINGS = "node/engine/requests/test_openings.py::test_"
LEVELS = "client/test_levels.py::test_p3_"

_ENDPOINT_NODE: Final = (
    ("an earlier keepalive answers renew", "L3", "Confirmation.outcome", "belief.seq > self.after",
     "belief.seq >= self.after", f"{CORE}only_a_keepalive_that_was_sent_after_the_call_confirms_the_lease"),
    ("renew keeps waiting for a lost lease", "L3", "Confirmation.outcome", "self.campaign.phase is not Phase.HELD or ",
     "", f"{CORE}call_fails_as_soon_as_the_lease_ends"),
    ("renew waits for the next keepalive", "L3", "SessionCore.confirm", "self._keepalives.hurry()", "pass",
     f"{CORE}each_of_two_concurrent_calls_needs_a_keepalive_that_follows_it"),
    ("renew does not repeat a failed keepalive", "L3", "SessionCore._hurry",
     "self._keepalives.retry_ms(HURRY_MS, now) <= 0", "False",
     f"{CORE}failed_renewal_confirms_nothing_and_is_repeated_after_a_pause"),
    ("renew waits for the end of a move", "L3", "SessionCore._hurry", "self._hurried_resume_ms(now) <= 0", "False",
     f"{CORE}lease_that_is_still_moving_to_its_new_node_is_confirmed_by_a_new_resume_request"),
    ("renew trusts a silent node as long as usual", "L3", "SessionCore.doubt_ms",
     "self._confirmations.waiting and waited_ms is not None", "False",
     f"{CORE}every_call_is_confirmed_in_time_although_one_node_fails"),
    ("renew waits for the period of a spare connection", "L3", "SessionCore.resume_due_ms",
     "if self._confirmations.waiting:", "if False:",
     f"{CORE}call_uses_a_spare_connection_again_without_waiting_for_its_period"),
    ("renew dials other nodes as slowly as usual", "L3", "SessionCore.search_ms", "if self._confirmations.waiting",
     "if False", f"{CORE}call_is_confirmed_in_time_although_two_of_five_nodes_are_frozen"),
    ("renew trusts the client's belief in a permanent lock", "L3", "Client._confirm_lock", ").is_current",
     ") is not None", "client/test_renew.py::test_renew_of_a_permanent_lock_asks_a_majority_for_its_term"),
    ("an exact read reports the node's copy", "L21", "Declarations.read_exact",
     "_decode_spec(name, value) if value.body else None", "self.declared.get(name)",
     f"{EXACT}l21_read_does_not_report_the_nodes_own_value_that_was_never_chosen"),
    ("an exact read reports a value in transition", "L21", "Declarations.read_exact",
     "reading.state is ReadState.IN_TRANSITION", "False",
     f"{EXACT}exact_read_fails_if_a_value_in_transition_cannot_be_chosen"),
    ("an exact read does not complete a half-written value", "L21", "read_chosen", "has_waited and ", "False and ",
     f"{EXACT}l21_value_in_transition_is_chosen_before_a_read_reports_it"),
    ("an exact read discards a write in progress", "L21", "read_chosen", " and key not in driver.attempts", "",
     f"{EXACT}exact_read_does_not_discard_the_write_in_progress_at_its_node"),
    ("a closing shares the result of an earlier one", "L23", "Declarations._begin_write",
     "(writing.body, writing.after) == (request.body, request.after)", "writing.body == request.body",
     f"{EXACT}l23_closing_does_not_share_the_result_of_an_equal_write_that_was_already_replaced"),
    ("a carried declaration stays open", "L21", "_decode_spec", "if is_carried_declaration(value)", "if False",
     f"{OPENINGS}l21_new_era_closes_a_declaration_through_restarts_compactions_and_changes_of_members"),
    ("an opening replaces a carried declaration", "L21", "Openings.declare", "if current.is_carried:", "if False:",
     f"{OPENINGS}l21_opening_that_was_prepared_before_a_recovery_is_refused_after_it"),
    ("an opening replaces any generation", "L22", "Openings.declare", " if after is None else after", "",
     f"{OPENINGS}opening_is_conditional_on_the_generation_that_it_names"),
    ("a backup opens a declaration", "L21", "closed", 'msgspec.structs.replace(spec, replaces="")', "spec",
     "cli/test_declarations.py::test_l21_backup_shows_replaces_but_applying_it_closes_the_declaration"),
    ("a lower member does not prevent an opening", NO_RULE, "Openings._await_levels", " or level < REPLACES_LEVEL", "",
     f"{OPENINGS}p3_replaces_is_refused_until_every_member_has_reported_its_level"),
    ("a silent member does not prevent an opening", NO_RULE, "Openings._await_levels", "level is None or ",
     "level is not None and ", f"{OPENINGS}p3_replaces_is_refused_until_every_member_has_reported_its_level"),
    ("a silent member prevents changes of an open declaration", NO_RULE, "Openings.declare",
     "current.spec.replaces == spec.replaces", "False",
     f"{OPENINGS}p3_open_declaration_can_be_changed_without_reports_even_at_a_node_that_missed_it"),
    ("a client sends replaces to a lower node", NO_RULE, "unsendable", "if is_open and ", "if False and ",
     f"{LEVELS}open_declaration_is_never_sent_to_a_lower_node"),
    ("a client uses a node below its required level", NO_RULE, "SessionCore.why_unusable", ", self.required", "",
     f"{LEVELS}holder_neither_keeps_a_reserve_at_a_lower_node_nor_renews_there"),
    ("a pod reads a declaration of another namespace", NO_RULE, "own_declaration",
     "_check_namespace(pod, message.prefix)", '""', "node/engine/requests/test_permissions.py"),
)  # fmt: skip

ENDPOINT_NODE: Final = tuple((*fields, (test,)) for *fields, test in _ENDPOINT_NODE)
