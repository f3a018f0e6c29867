"""Mutants of lookups, renewed certificates, tokens and handshakes. The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

NAMES = "wire/test_names.py::test_"
RENEWALS = "wire/test_renewals.py::test_"
TOKENS = "client/test_credentials.py::test_"
CROWD = "node/test_handshakes.py::test_"

REACHING: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("no name is resolved ahead", BESIDES, "Names.keep",
     "self._look_up(place)", "self._names.setdefault(place, _Name())",
     (f"{NAMES}a_name_is_resolved_ahead_and_used_while_lookups_hang",)),
    ("a kept name is not refreshed", BESIDES, "Names._answered", "if place in self._kept and", "if False and",
     (f"{NAMES}kept_names_are_refreshed_until_close",)),
    ("a fresh address is not tried", BESIDES, "_race", "if one not in known]", "if not known]",
     (f"{NAMES}one_attempt_finds_a_new_address",)),
    ("a failed lookup drops the addresses", BESIDES, "after",
     "Known(known.found, known.failures + 1, known.gone_s)", "Known()",
     (f"{NAMES}a_failed_lookup_keeps_the_address",)),
    ("the addresses of a name that is gone stay", BESIDES, "after", "now_s - gone_s < GONE_MAX_S", "True",
     (f"{NAMES}addresses_outlast_silent_name_servers_but_not_their_name",)),
    ("an answer of any age is borrowed", BESIDES, "Names._borrow",
     " or time.monotonic() > at_s + REFRESH_S", "",
     (f"{NAMES}a_new_client_borrows_only_a_recent_answer_and_prefers_a_fresh_one",)),
    ("a node resolves no peer ahead", BESIDES, "Dialer.keep", "self._names.keep(places)", "pass",
     ("lifecycle/test_slow_lookups.py::test_a_node_resolves_addresses_that_it_has_not_needed_yet",)),
    ("a renewed certificate is not tried as a client", BESIDES, "plan_trials", "(False, dials)", "(False, False)",
     (f"{RENEWALS}a_certificate_that_peers_would_refuse_leaves_the_old_one",)),
    ("a renewed certificate is not tried as a server", BESIDES, "plan_trials", "(True, serves)", "(True, False)",
     (f"{RENEWALS}a_certificate_that_peers_would_refuse_leaves_the_old_one",)),
    ("a node's certificate may come from a retired CA", BESIDES, "plan_trials",
     "yield Trial(is_server, present, ever if serves else present)", "pass",
     (f"{RENEWALS}members_accept_each_other_at_every_step_of_a_ca_replacement",)),
    ("a renewed certificate may drop a name in use", BESIDES, "RenewableContext.note_name",
     "if name and name not in self.asked:", "if False:",
     (f"{RENEWALS}a_name_may_be_dropped_only_if_no_client_has_used_it",)),
    ("a fault of the old certificate refuses the new one", BESIDES, "objection",
     " and not _failure(in_use, trial, trial.trusted_before)", "",
     (f"{RENEWALS}a_fault_that_the_old_certificate_has_too_refuses_nothing",)),
    ("refused files are not tried again", BESIDES, "Reloader._refuse",
     "self._told, self.is_refused = (stamp, why), True", "self._told, self._seen = (stamp, why), stamp",
     (f"{RENEWALS}a_certificate_that_peers_would_refuse_leaves_the_old_one",)),
    ("a refused certificate keeps a new CA out", BESIDES, "Reloader.poll", "self._trust_more()", "pass",
     (f"{RENEWALS}a_new_ca_is_trusted_beside_a_refused_certificate",)),
    ("certificate files are read on the loop", BESIDES, "Reloader.check",
     "await self.errand.result(STUCK_S)", "self.poll()",
     (f"{RENEWALS}a_hung_mount_is_reported_and_blocks_no_loop",)),
    ("an attempt waits for a file that hangs", BESIDES, "Credentials.refresh",
     "STUCK_S if is_first else limit_s / PATIENCE_SHARE", "STUCK_S",
     (f"{TOKENS}an_attempt_gets_renewed_certificates_but_does_not_wait_for_a_hung_mount",)),
    ("a failing token function leaves no token", BESIDES, "TokenFunction.__call__",
     "if self._good and self._failures > 1:", "if False:",
     (f"{TOKENS}a_spoiled_token_file_leaves_the_last_token_until_it_is_renewed",)),
    ("a late token replaces a newer one", BESIDES, "TokenFunction._read", "if number < self.returned:", "if False:",
     (f"{TOKENS}hung_calls_are_bounded_and_their_late_tokens_are_ignored",)),
    ("hung calls pile up", BESIDES, "Errand.start", "len(hung) >= THREADS_MAX or ", "",
     (f"{TOKENS}hung_calls_are_bounded_and_their_late_tokens_are_ignored",)),
    ("all handshakes begin in one turn", BESIDES, "Handshakes._begin_some",
     "min(PER_TURN, len(self._queue))", "len(self._queue)",
     (f"{CROWD}the_loop_turns_between_a_few_handshakes",)),
    ("a client that has given up gets a handshake", BESIDES, "Handshakes._begin_some",
     "if not _waits_for_answer(client):", "if False:",
     (f"{CROWD}clients_that_are_silent_or_gone_cost_no_handshake",)),
)  # fmt: skip
