"""Mutants of lookups, renewed certificates, tokens and handshakes. The fields are those of ``Mutant``."""

from typing import Final

from mutants.around import BESIDES

NAMES, RENEWALS, TOKENS = ("wire/test_names.py",), ("wire/test_renewals.py",), ("client/test_credentials.py",)
CROWD = ("node/test_handshakes.py",)

REACHING: Final[tuple[tuple[str, str, str, str, str, tuple[str, ...]], ...]] = (
    ("a session resolves no name ahead", BESIDES, "Names.keep",
     "self._look_up(place)", "self._names.setdefault(place, _Name())", NAMES),
    ("a kept name is not refreshed", BESIDES, "Names._answered", "if place in self._kept and", "if False and", NAMES),
    ("a fresh address is not tried", BESIDES, "_race", "if one not in known]", "if not known]", NAMES),
    ("a failed lookup drops the addresses", BESIDES, "after",
     "Known(known.found, known.failures + 1, known.gone_s)", "Known()", NAMES),
    ("the addresses of a name that is gone stay", BESIDES, "after", "now_s - gone_s < GONE_MAX_S", "True", NAMES),
    ("an answer of any age is borrowed", BESIDES, "Names._borrow",
     " or time.monotonic() > at_s + REFRESH_S", "", NAMES),
    ("a node resolves no peer ahead", BESIDES, "Dialer.keep", "self._names.keep(places)", "pass",
     ("lifecycle/test_slow_lookups.py::test_a_node_resolves_addresses_that_it_has_not_needed_yet",)),
    ("a renewed certificate is not tried as a client", BESIDES, "plan_trials", "(False, dials)", "(False, False)",
     RENEWALS),
    ("a renewed certificate is not tried as a server", BESIDES, "plan_trials", "(True, serves)", "(True, False)",
     RENEWALS),
    ("a node's certificate may come from a retired CA", BESIDES, "plan_trials",
     "yield Trial(is_server, present, ever if serves else present)", "pass", RENEWALS),
    ("a renewed certificate may drop a name in use", BESIDES, "RenewableContext.note_name",
     "if name and name not in self.asked:", "if False:", RENEWALS),
    ("a fault of the old certificate refuses the new one", BESIDES, "objection",
     " and not _failure(in_use, trial, trial.trusted_before)", "", RENEWALS),
    ("refused files are not tried again", BESIDES, "Reloader._refuse",
     "self._told, self.is_refused = (stamp, why), True", "self._told, self._seen = (stamp, why), stamp", RENEWALS),
    ("a refused certificate keeps a new CA out", BESIDES, "Reloader.poll", "self._trust_more()", "pass", RENEWALS),
    ("certificate files are read on the loop", BESIDES, "Reloader.check",
     "await self.errand.result(STUCK_S)", "self.poll()", RENEWALS),
    ("an attempt waits for a token function that hangs", BESIDES, "Credentials.refresh",
     "STUCK_S if is_first else limit_s / PATIENCE_SHARE", "STUCK_S", TOKENS),
    ("a failing token function leaves no token", BESIDES, "TokenFunction.__call__",
     "if self._good and self._failures > 1:", "if False:", TOKENS),
    ("a late token replaces a newer one", BESIDES, "TokenFunction._read", "if number < self.returned:", "if False:",
     TOKENS),
    ("hung calls pile up", BESIDES, "Errand.start", "len(hung) >= THREADS_MAX or ", "", TOKENS),
    ("all handshakes begin in one turn", BESIDES, "Handshakes._begin_some",
     "min(PER_TURN, len(self._queue))", "len(self._queue)", CROWD),
    ("a client that has given up gets a handshake", BESIDES, "Handshakes._begin_some",
     "if not _waits_for_answer(client):", "if False:", CROWD),
)  # fmt: skip
