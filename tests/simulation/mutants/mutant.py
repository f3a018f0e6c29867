"""Targeted mutants, each of which disables one rule in the source code and lists the tests that must detect this.

``run.py`` applies each mutant to a copy of ``operator/`` and runs the listed tests against that copy. A surviving
mutant indicates a missing test.
"""

from pathlib import Path
from typing import NamedTuple

from simulation.mutants.addresses import ADDRESSES
from simulation.mutants.administration import ADMINISTRATION
from simulation.mutants.around import AROUND
from simulation.mutants.behind import BEHIND
from simulation.mutants.disk_timeout import DISK_TIMEOUT
from simulation.mutants.endpoint_api import ENDPOINT_API
from simulation.mutants.endpoint_election import ENDPOINT_ELECTION
from simulation.mutants.endpoint_injection import ENDPOINT_INJECTION
from simulation.mutants.endpoint_node import ENDPOINT_NODE
from simulation.mutants.endpoint_pass import ENDPOINT_PASS
from simulation.mutants.endpoint_seal import ENDPOINT_SEAL
from simulation.mutants.epochs import EPOCHS
from simulation.mutants.first_renewal import FIRST_RENEWAL
from simulation.mutants.first_start import LIFECYCLE
from simulation.mutants.hanging import BLOCKING
from simulation.mutants.holding import HOLDING
from simulation.mutants.locks import LOCKS
from simulation.mutants.members import MEMBERS
from simulation.mutants.moving import MOVING
from simulation.mutants.next_ballot import NEXT_BALLOT
from simulation.mutants.other_work import OTHER_WORK
from simulation.mutants.places import occurrences, replaced
from simulation.mutants.reaching import REACHING
from simulation.mutants.recovery import RECOVERY
from simulation.mutants.stale import undefined_names
from simulation.mutants.standby import STANDBY
from simulation.mutants.vacant import VACANT


class Mutant(NamedTuple):
    """A source code mutation that disables one rule.

    Attributes:
        name: A description of the bug that the mutant introduces.
        rule: The IDs of the affected rule clauses and protocol pitfalls, as listed in ``rules/README.md``.
        place: The qualified name of the mutated function, class or constant, in any file of the package.
        old: The code to replace, which must occur exactly once in ``place``. Line breaks, indentation and comments are
            ignored.
        new: The replacement, indented like ``old``.
        tests: pytest node IDs or files, relative to ``tests/``. At least one of the tests must fail.
    """

    name: str
    rule: str
    place: str
    old: str
    new: str
    tests: tuple[str, ...]

    def applied(self, source: Path) -> tuple[Path, str]:
        """Return the path and the mutated text of the file that this mutant applies to.

        Raises:
            ValueError: ``old`` does not occur exactly once, or ``new`` is not valid code in its place.
        """
        found = occurrences(source, self.place, self.old)
        if len(found) != 1:
            raise ValueError(f"its code occurs {len(found)} times in {self.place}")
        text = replaced(found[0], self.old, self.new)
        try:
            undefined = undefined_names(text)
        except SyntaxError as error:
            raise ValueError(f"its replacement in {self.place} has a syntax error: {error.msg}") from None
        if undefined:
            raise ValueError(f"its replacement in {self.place} uses undefined names: {', '.join(sorted(undefined))}")
        return found[0].path, text


R1, R2, R3, R4, R5, R6, R7, R8, R9 = (f"rules/test_r{number}.py" for number in range(1, 10))
NODES, READS, REGRESSIONS = "rules/test_nodes.py", "rules/test_reads.py", "rules/test_regressions.py"
T_ACCEPTOR, T_PROPOSER, T_LEASE = "paxos/test_acceptor.py", "paxos/test_proposer.py", "paxos/test_lease.py"

MUTANTS = (
    # --- R1 -------------------------------------------------------------------------------------------------------
    Mutant("Prepare ignores the guard", "R1a H8 H9", "Acceptor._prepare",
           "            register.is_live(now_ms)\n            and register.value is not None",
           "            False\n            and register.value is not None",
           (f"{R1}::test_h9_acceptor_rejects_higher_ballot_from_other_candidate_while_lease_is_held",)),
    Mutant("the guard refuses the holder's own nonce", "R1b", "Acceptor._prepare",
           "            and register.value.nonce != msg.nonce\n", "",
           (f"{R1}::test_acceptor_allows_prepare_for_current_holder",)),
    Mutant("an acceptor ignores evidence", "R1d", "Acceptor._prepare",
           "            and not lifts_guard("
           "msg.seen[:EVIDENCE_MAX], register.accepted, register.value, self.epoch, msg.ballot)\n",
           "",
           (f"{R1}::test_proposer_completes_the_newer_of_two_interrupted_lock_acquisitions",)),
    Mutant("the holder's own ballot counts as evidence", "R1d", "lifts_guard",
           " and pair.nonce != value.nonce", "",
           (f"{R1}::test_acceptor_rejects_a_prepare_that_fails_to_show_that_the_holder_was_replaced",)),
    Mutant("a lower ballot counts as evidence", "R1d", "lifts_guard",
           "guarded < pair.ballot and ", "",
           (f"{R1}::test_acceptor_rejects_a_prepare_that_fails_to_show_that_the_holder_was_replaced",)),
    Mutant("a promise counts as evidence", "R1d", "Attempt._evidence",
           "            Evidence(ballot, value.nonce) for _, (ballot, value) in sorted(self.reported.items()) "
           "if value is not None\n",
           "            Evidence(ballot, value.nonce if value else '') for _, (ballot, value) in "
           "sorted(self.reported.items())\n",
           (f"{R1}::test_proposer_sends_only_accepted_ballots_as_evidence_of_newer_holder",)),
    Mutant("an attempt does not wait for evidence against a permanent guard", "R1d", "Attempt._after_phase_1_answer",
           "if not self._may_be_lifted():", "if True:",
           (f"{REGRESSIONS}::test_r1_node_waits_for_slow_member_that_knows_lock_was_released",)),
    Mutant("a read ignores evidence that lifts a guard", "R1d", "_guard_ms",
           "            return 0\n    if any", "            pass\n    if any",
           (f"{REGRESSIONS}::test_r1_permanent_lock_becomes_available_although_one_node_missed_its_release",)),
    Mutant("Accept also checks the guard", "R1c H15", "Acceptor._accept",
           "        if msg.ballot == register.accepted:\n",
           "        if register.is_live(now_ms) and register.value is not None and register.value.nonce != "
           "msg.value.nonce:\n"
           "            return [Respond(origin, Nack(msg.key, msg.ballot, register.promised))]\n"
           "        if msg.ballot == register.accepted:\n",
           (f"{R1}::test_h15_accept_for_new_holder_succeeds_while_old_lease_timer_is_running",)),
    Mutant("the timer ends a millisecond early", "R1e H20", "expiry",
           "now_ms + value.duration_ms + value.lock_delay_ms + 1", "now_ms + value.duration_ms + value.lock_delay_ms",
           (f"{R1}::test_acceptor_rejects_other_candidates_until_exact_expiry_time",)),
    Mutant("the timer omits the lock delay", "R1e", "expiry",
           "value.duration_ms + value.lock_delay_ms + 1", "value.duration_ms + 1",
           (f"{R1}::test_acceptor_rejects_other_candidates_until_lock_delay_has_passed",)),
    Mutant("evidence above the asking ballot counts", "R1d", "lifts_guard",
           " and (asking is None or pair.ballot < asking)", "",
           (f"{R1}::test_acceptor_rejects_a_prepare_that_fails_to_show_that_the_holder_was_replaced",)),
    # --- R2 -------------------------------------------------------------------------------------------------------
    Mutant("a renewal shortens a timer", "R2d", "Acceptor.renew",
           "> register.expires_ms:", "!= register.expires_ms:",
           (f"{R2}::test_renewal_never_shortens_timer",)),
    Mutant("a release stops the timer of any value", "R2e H23", "Acceptor.release",
           "        if (register.accepted, register.digest) != (msg.ballot, msg.digest) or ", "        if ",
           (f"{R2}::test_h23_releasing_lease_requires_matching_epoch_ballot_and_value",)),
    Mutant("a volatile release ends a permanent lock", "R2e", "Acceptor.release",
           "(msg.ballot, msg.digest) or register.expires_ms == NEVER:", "(msg.ballot, msg.digest):",
           (f"{R2}::test_permanent_lock_cannot_be_released_without_a_disk_write",)),
    Mutant("a member that lacks the value is not sent it", "R2c H2", "Renewals.on_renewed",
           "        if message.unknown and origin != driver.member:\n", "        if False:\n",
           (f"{NODES}::test_r2_renewal_sends_value_to_member_that_lacks_it",)),
    # --- R3 -------------------------------------------------------------------------------------------------------
    Mutant("Prepare accepts an equal ballot", "R3c H12", "Acceptor._prepare",
           "if msg.ballot <= (register.prepared", "if msg.ballot < (register.prepared",
           (f"{R3}::test_h12_prepare_with_already_promised_ballot_is_rejected",)),
    Mutant("two incarnations use the same ballots", "R3b H12", "Proposer.next_ballot",
           "return Ballot(self.counter, self.member, self.incarnation)", "return Ballot(self.counter, self.member, 1)",
           (f"{R3}::test_h12_ballots_created_before_and_after_a_restart_are_distinct",)),
    Mutant("a ballot proposes twice", "R3a H11", "Attempt.propose",
           "invariant(self.phase is Phase.PREPARED,", "invariant(True,",
           (f"{R3}::test_h11_proposing_twice_under_one_ballot_raises",)),
    Mutant("two values are accepted under one ballot", "R3a H11", "Acceptor._accept",
           "            if digest(msg.value) != register.digest:", "            if False:",
           (f"{R3}::test_h11_acceptor_halts_if_it_receives_two_values_for_the_same_ballot",)),
    Mutant("a Nack for a duplicate request counts as a refusal", "R3c H12", "Attempt.on_nack",
           " or msg.promised <= self.ballot:", ":",
           (f"{R3}::test_h12_duplicate_prepare_does_not_abort_the_proposal",)),
    Mutant("a counter that jumps too far is promised", "R3d H12", "Acceptor.handle",
           "        check_ballot(msg.ballot, self.counter_max, msg.epoch)\n", "",
           (f"{R3}::test_h12_invalid_ballot_is_rejected_without_changing_state",)),
    Mutant("a proposer adopts a counter that jumps too far", "R3d H12", "Proposer.observe",
           "if self.counter < ballot.counter <= self.counter + COUNTER_JUMP_MAX:",
           "if self.counter < ballot.counter:",
           (f"{NODES}::test_h12_proposer_does_not_advance_its_counter_for_an_out_of_range_ballot",)),
    Mutant("a proposer ignores the counters of others", "R3e", "Proposer.observe",
           "            self.counter = ballot.counter", "            pass",
           (f"{T_PROPOSER}::test_r3_proposer_outbids_a_competing_ballot_unless_that_ballot_is_implausibly_high",)),
    Mutant("a start does not raise the incarnation", "R3b H12 H24", "Boot.next",
           "Boot(self.incarnation + 1,", "Boot(self.incarnation or 1,",
           ("contract/test_storage.py::test_reopening_a_disk_increments_its_restart_counter",)),
    # --- R4 -------------------------------------------------------------------------------------------------------
    Mutant("Accept does not raise the promise", "R4a H10", "Acceptor._accept.record",
           "promised=msg.ballot",
           "promised=register.promised",
           (f"{R4}::test_h10_accepting_a_value_also_raises_the_promised_ballot",)),
    Mutant("an Accept below the promise succeeds", "R4a H10", "Acceptor._accept",
           "msg.ballot < (register.prepared if is_repeat else register.promised)", "False",
           (f"{R4}::test_h10_accept_below_promised_ballot_is_rejected",)),
    Mutant("the reply is sent before the commit", "R4b H27", "Acceptor",
           "        return [Persist(record)]\n\n    def _install",
           "        return [Persist(record), Respond(origin, Accepted(msg.key, msg.ballot))]\n\n    def _install",
           (f"{R4}::test_h27_accept_is_acknowledged_only_after_commit",)),
    Mutant("a Prepare overtakes the fsync of an Accept", "R4c H4", "Acceptor.handle",
           "        if register.pending is not None:\n            return self._defer",
           "        if register.pending is not None and not isinstance(msg, Prepare):\n            return self._defer",
           (f"{R4}::test_h4_prepare_waits_until_pending_accept_is_durable",)),
    Mutant("writes may complete out of order", "R4c H27", "Acceptor.persisted",
           "        invariant(register.pending is not None and register.pending[2] == record,",
           "        invariant(register.pending is not None,",
           (f"{R4}::test_h27_acceptor_raises_an_error_if_storage_reports_an_unexpected_commit",)),
    Mutant("a shorter duration ends the running timer", "R4e H20", "Acceptor._install",
           "register.expires_ms = max(before_ms, expiry(msg.value, now_ms))",
           "register.expires_ms = expiry(msg.value, now_ms)",
           (f"{R4}::test_lease_timer_is_not_shortened_when_the_holder_requests_a_shorter_duration",)),
    Mutant("a batch is reported as durable before it is written", "R4b H27", "Writer._commit",
           "self._write(batch)", "self._notify(lambda: self._deliver(batch)); self._write(batch)",
           (f"{R9}::test_h27_failed_batch_is_not_reported_durable",)),
    Mutant("the record of a promise forgets the value", "R4d R5b", "Acceptor._prepare",
           "            record = Record(msg.key, msg.ballot, register.accepted, register.value, register.is_released)",
           "            record = Record(msg.key, msg.ballot, register.accepted, None)",
           (f"{T_ACCEPTOR}::test_r4_persisting_a_promise_does_not_erase_the_accepted_value",)),
    # --- R5 -------------------------------------------------------------------------------------------------------
    Mutant("timers are not armed at a restart", "R5a H6", "Acceptor.__init__",
           "                register.expires_ms = expiry(record.value, now_ms)\n", "",
           (f"{R5}::test_h6_candidate_waits_full_duration_after_all_nodes_restart",)),
    Mutant("a restart arms timers with a fixed duration", "R5a H6", "Acceptor.__init__",
           "                register.expires_ms = expiry(record.value, now_ms)\n",
           "                register.expires_ms = now_ms + 3_000\n",
           (f"{R5}::test_h6_restarted_timer_uses_stored_duration_and_lock_delay",)),
    Mutant("a restart arms no timer under a newer promise", "R5a H6", "Acceptor.__init__",
           "                register.expires_ms = expiry(record.value, now_ms)\n",
           "                if record.promised == record.accepted:\n"
           "                    register.expires_ms = expiry(record.value, now_ms)\n",
           (f"{R5}::test_h6_restarted_acceptor_considers_lease_held_despite_newer_promise",)),
    Mutant("promises are volatile", "R5b H5", "Acceptor._prepare",
           "        if msg.ballot.counter <= self.ceiling and", "        if",
           (f"{R4}::test_h5_promise_is_persisted_before_it_is_sent_if_its_ballot_was_not_reserved",)),
    Mutant("a ceiling covers promises before it is durable", "R5b H5", "Acceptor._prepare",
           "        if msg.ballot.counter <= self.ceiling and",
           "        if msg.ballot.counter <= self._ceiling_asked and",
           (f"{R5}::test_h5_each_promise_is_written_to_disk_until_a_ballot_range_has_been_reserved",)),
    Mutant("a restart forgets the ceiling of known registers", "R5c H5", "Table._stored_promise",
           "max(promised, self._floor)", "promised",
           (f"{R5}::test_h5_restarted_acceptor_rejects_all_ballots_in_previously_reserved_range",)),
    Mutant("a restart forgets the ceiling of unknown registers", "R5c H5", "Table._register",
           "Register(self._floor)", "Register()",
           (f"{R5}::test_h5_restarted_acceptor_rejects_all_ballots_in_previously_reserved_range",)),
    Mutant("a late block lowers the ceiling", "R5b H5", "Acceptor.persisted",
           "            self.ceiling = max(self.ceiling, record.counter)", "            self.ceiling = record.counter",
           (f"{T_ACCEPTOR}::test_r5_highest_reserved_ballot_never_decreases",)),
    # --- R6 -------------------------------------------------------------------------------------------------------
    Mutant("acknowledgements count for any renewal", "R6a H16", "Renewals.on_renewed.round_",
           "round_ = self._rounds.get(message.attempt)", "round_ = self._rounds.get(self._attempt)",
           (f"{NODES}::test_h16_renewal_requires_majority_to_acknowledge_same_attempt",)),
    Mutant("renewal replies to an earlier incarnation count", "R6a H16", "Renewals.__init__",
           "driver.proposer.incarnation << PER_BOOT_BITS", "0",
           (f"{NODES}::test_h16_renewal_attempt_numbers_are_not_reused_after_restart",)),
    Mutant("acceptances of any ballot count", "R6a H16", "Attempt.on_accepted",
           "        if self.phase is not Phase.ACCEPTING or msg.ballot != self.ballot:\n",
           "        if self.phase is not Phase.ACCEPTING:\n",
           (f"{R6}::test_h16_replies_for_another_ballot_are_ignored",)),
    Mutant("half of the members count as a majority", "R6b H34", "majority",
           "return size // 2 + 1", "return (size + 1) // 2",
           (f"{R6}::test_h34_majority_requires_more_than_half_of_members",)),
    Mutant("validity ignores clock drift", "R6d H31", "validity_ms.fair",
           "    fair = duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm)\n", "    fair = duration_ms\n",
           (f"{R6}::test_h31_lease_expires_on_the_holder_before_the_acceptors_despite_clock_drift",)),
    Mutant("a holder uses the slower clock", "R6d H31 H32", "elapsed_ms",
           "boot_ms > raw_ms", "boot_ms < raw_ms",
           (f"{R6}::test_h31_h32_remaining_validity_is_based_on_whichever_clock_advanced_further",)),
    Mutant("a grant counts from its reply", "R6c H16", "Campaign.granted",
           "            self.believe(grant.seq, basis)", "            self.believe(grant.seq, now)",
           (f"{R6}::test_h16_validity_of_new_lease_starts_when_request_is_sent",)),
    Mutant("a renewal counts from its reply", "R6c H16", "Campaign.renewed",
           "        self.believe(seq, basis)\n", "        self.believe(seq, now)\n",
           (f"{R6}::test_h16_validity_of_renewed_lease_starts_when_keepalive_is_sent",)),
    Mutant("a late reply revives an expired lease", "R6e H18", "Campaign.renewed",
           "        if self.remaining_ms(now) <= 0:\n            # The ack",
           "        if False:\n            # The ack",
           (f"{R6}::test_h18_late_reply_does_not_revive_expired_lease",)),
    Mutant("a keepalive extends leases that were granted after it", "R6c H16", "Tenures.up_to",
           "self._ordinals.items() if number <= ordinal]", "self._ordinals.items()]",
           (f"{R6}::test_h16_keepalive_does_not_renew_lease_that_was_granted_later",)),
    Mutant("a refused lease counts as renewed at the client", "R6b H34", "SessionCore._on_kept_alive",
           "            elif campaign.name not in failed:", "            else:",
           ("client/core/test_session.py::test_keepalive_reply_renews_only_the_leases_it_covers",)),
    Mutant("a lease stays valid until its release is answered", "R6g H23", "Campaign.released",
           "self.phase = Phase.ENDED\nself.is_released = True\nself.retry = None", "",
           ("client/core/test_session.py::test_release_invalidates_lease_locally_before_request_is_sent",)),
    Mutant("a refusal cancels an earlier acceptance", "R6b H34", "Attempt.on_nack.yes",
           "yes = self.accepted if self.phase is Phase.ACCEPTING else self.promises - self.nacks",
           "yes = self.promises - self.nacks",
           (f"{T_PROPOSER}::test_r6_later_nack_does_not_cancel_earlier_acceptance",)),
    Mutant("validity has no margin beyond clock drift", "R6d H31", "validity_ms",
           "fair - max(duration_ms // MARGIN_SHARE, MARGIN_MIN_MS)", "fair",
           (f"{T_LEASE}::test_validity_matches_protocol_formula_to_the_millisecond",)),
    Mutant("a holder rounds its validity up", "R6d H20 H31", "validity_ms.fair",
           "    fair = duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm)\n",
           "    fair = -(-duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm))\n",
           (f"{T_LEASE}::test_validity_matches_protocol_formula_to_the_millisecond",)),
    Mutant("a continuing holder gets a new term", "R6e R7d H18", "decide",
           "            if held_term:\n", "            if False:\n",
           (f"{R7}::test_h18_request_to_resume_a_lease_never_starts_a_new_term",)),
    Mutant("a nonce is reused after a reboot", "R6e H33 S3", "StateDir._may_continue",
           "record.place, record.boot_id) ==", "record.place, self._boot_id) ==",
           ("sidecar/test_identity.py::test_mismatched_or_malformed_nonce_file_is_discarded",)),
    # --- R7 -------------------------------------------------------------------------------------------------------
    Mutant("a proposer uses the first reported value", "R7a H13", "Attempt.seen",
           "            if value is not None and ballot > best[0]:",
           "            if value is not None and best[1] is None:",
           (f"{R7}::test_h13_next_term_does_not_depend_on_the_order_in_which_promises_arrive",)),
    Mutant("a grant keeps the term", "R7b H22", "decide",
           "            return Decision(Value(next_term, holder, duration_ms,",
           "            return Decision(Value(term or 1, holder, duration_ms,",
           (f"{R7}::test_h13_proposer_replaces_a_partially_accepted_lease_instead_of_completing_it",)),
    Mutant("a handover keeps the term", "R7b", "decide",
           "            return Decision(Value(next_term, to,", "            return Decision(Value(term, to,",
           (f"{R7}::test_transfer_increments_term",)),
    Mutant("a tombstone resets the term", "R7c H22", "decide",
           "Value(term=term, holder=None", "Value(term=0, holder=None",
           (f"{R7}::test_h22_tombstone_preserves_term",)),
    Mutant("holders are compared by name", "R7d H19", "decide",
           "            if seen is not None and nonce == holder.nonce:",
           "            if seen is not None and seen.holder is not None and seen.holder.name == holder.name:",
           (f"{R7}::test_h19_new_process_with_same_name_gets_new_term",)),
    Mutant("a partly accepted permanent lock goes to another candidate", "R7a H13", "decide",
           "            if seen is not None and seen.is_permanent:", "            if False:",

           ("rules/test_walkthrough.py::test_5_highest_ballot_wins_among_three_partially_accepted_locks",)),
    Mutant("a continued term gets a new duration", "R7d H20", "decide", "return "
           "Decision(seen, True) if held_term",
           "return Decision(Value(term, holder, duration_ms), True) if held_term",
           (f"{R7}::test_acquiring_again_with_the_same_nonce_leaves_the_lease_unchanged",)),
    Mutant("a duration outside the bounds is stored", "R7e H20", "Acceptor.handle",
           "            _check_accept(msg, self.counter_max)\n", "            pass\n",
           (f"{R7}::test_h20_accept_with_out_of_range_value_is_rejected_and_not_stored",)),
    # --- R8 -------------------------------------------------------------------------------------------------------
    Mutant("requests of another epoch are processed", "R8a H28", "Acceptor.handle",
           "        if msg.epoch != self.epoch or self.next is not None:\n            ballot =",
           "        if False:\n            ballot =",
           (f"{R8}::test_h28_requests_from_another_epoch_are_rejected_without_changing_state",)),
    Mutant("renewals of another epoch are acknowledged", "R8a H28", "Acceptor.renew",
           "        if msg.epoch != self.epoch or self.next is not None:\n            return Renewed",
           "        if False:\n            return Renewed",
           (f"{R8}::test_h28_requests_from_another_epoch_are_rejected_without_changing_state",)),
    Mutant("a reply from another epoch counts as a renewal", "R8a H28", "Renewals.on_renewed",
           "if round_ is None or message.epoch or origin", "if round_ is None or origin",
           (f"{NODES}::test_r8_renewal_fails_when_majority_is_in_another_epoch",)),
    Mutant("values announced in another epoch are recorded", "R8a H28", "Leases.on_chosen",
           "        if message.epoch != driver.epoch or not", "        if not",
           (f"{R8}::test_h28_node_ignores_a_chosen_value_sent_from_another_epoch",)),
    Mutant("non-members count towards a quorum", "R8b H24 H34", "Quorum.is_met",
           "len(self.members.intersection(yes))", "len(yes)",
           (f"{R8}::test_h24_non_member_votes_are_ignored_in_both_phases",)),
    Mutant("a promise from a non-member is used", "R8b H24", "Attempt.on_promise",
           "msg.ballot != self.ballot or member not in self.quorum.members",
           "msg.ballot != self.ballot",
           (f"{R8}::test_h24_non_member_votes_are_ignored_in_both_phases",)),
    Mutant("an empty directory starts a cluster", "R8d H24", "asks_to_found",
           "settings.bootstrap and ", "",
           (f"{R8}::test_h24_uninitialized_nodes_do_not_create_cluster_without_bootstrap_flag",)),
    Mutant("a cluster starts without all its members", "R8d H24", "obstacle",
           "return answer.silence", 'return ""',
           (f"{R8}::test_bootstrap_requires_all_initial_members_to_be_reachable_and_uninitialized",)),
    Mutant("a blank disk votes in a cluster that does not list it", "R8e H24", "Driver.__init__",
           "configuration.epoch if has_begun and configuration.member(member) is not None else 0",
           "configuration.epoch",
           (f"{R8}::test_h24_node_with_a_replaced_disk_must_rejoin_before_it_can_vote",)),
    Mutant("a copied disk is a second initial member", "R8e H24", "_as_founder",
           "not facts.has_data and len(identities)", "False and len(identities)",
           (f"{R8}::test_bootstrap_fails_when_two_members_share_uuid",)),
    Mutant("a peer with a rolled-back disk is accepted", "R8e H24 H33", "Directory._history_refusal",
           "        if boot.conflicts_with(known):", "        if False:",
           (f"{R8}::test_h24_h33_peer_with_rolled_back_disk_is_rejected",)),
    Mutant("a peer with a copied disk is accepted", "R8e H24 H33", "Boot.conflicts_with",
           "        return starts < len(nonces)", "        return 0 < starts < len(nonces)",
           (f"{R8}::test_h24_h33_peer_with_cloned_disk_is_rejected",)),
    Mutant("a restart forgets the incarnations of peers", "R8e H24", "Directory._remember",
           "        self._storage.remember_peer(member, boot, lambda: None)\n", "",
           (f"{R8}::test_h24_node_persists_the_restart_counters_of_its_peers",)),
    Mutant("a peer with other members in the same epoch is accepted", "R8a H28", "Directory.refusal",
           "        if hello.epoch == configuration.epoch and hello.configuration not in",
           "        if False and b'' not in",
           (f"{R8}::test_h28_h36_invalid_peer_is_rejected_with_one_line_reason",)),
    Mutant("a peer with any protocol version is accepted", "R8a H36", "Directory.refusal",
           "        if hello.version_min > PROTOCOL_MAX or hello.version_max < PROTOCOL_MIN:", "        if False:",
           (f"{R8}::test_h28_h36_invalid_peer_is_rejected_with_one_line_reason",)),
    Mutant("a peer of another cluster is accepted", "R8a H28", "Directory.refusal",
           "        if hello.cluster != configuration.cluster:", "        if False:",
           (f"{R8}::test_h28_h36_invalid_peer_is_rejected_with_one_line_reason",)),
    Mutant("a rolled-back disk is not quarantined", "R8e H24 H33", "Directory._history_refusal",
           "            self._remember(hello.member, Boot(QUARANTINED, \"\"))\n", "",
           ("rules/test_regressions.py::test_h24_h33_peer_with_rolled_back_disk_is_rejected_permanently",)),
    Mutant("an earlier incarnation of a peer is accepted", "R8e H24", "Directory._history_refusal",
           "        if boot.incarnation < known.incarnation:", "        if False:",
           (f"{R8}::test_h24_very_old_handshake_is_rejected_without_banning_the_peer",)),
    Mutant("a late hello of an earlier incarnation quarantines its member", "R8e H24", "Directory._history_refusal",
           "        if boot.conflicts_with(known):",
           "        if boot.conflicts_with(known) or boot.incarnation < known.incarnation:",
           ("rules/test_regressions.py::"
            "test_h24_delayed_handshake_from_before_a_restart_is_not_mistaken_for_a_rollback",)),
    Mutant("a rolled-back disk votes after enough restarts", "R8e H24 H33", "Boot.conflicts_with",
           "        return starts < len(nonces) and", "        return older is self and starts < len(nonces) and",
           ("rules/test_regressions.py::"
            "test_h24_h33_rolled_back_disk_is_detected_after_many_restarts",)),
    # --- R9 -------------------------------------------------------------------------------------------------------
    Mutant("a failed disk is written again", "R9a H26", "Writer._run",
           "            self._has_failed = True\n",
           "            self._thread = threading.Thread(target=self._run, daemon=True)\n"
           "            self._thread.start()\n",
           ("contract/test_storage.py::test_failed_batch_is_never_acknowledged",)),
    Mutant("commits are not synced", "R9a H26", "_connect",
           '"synchronous=FULL"', '"synchronous=NORMAL"',
           ("storage/test_sqlite.py::test_database_is_configured_to_fsync_every_commit",)),
    Mutant("a record with a bad checksum is read", "R9b H25", "Ledger.check",
           "if found == crc else", "if True else",
           (f"{R9}::test_h25_storage_with_bad_record_checksum_fails_to_open",)),
    Mutant("a frame with a bad checksum is read", "R9b H25", "Decoder._frames",
           "            if _crc32c(body) != checksum:", "            if False:",
           (f"{R9}::test_h25_frame_with_bad_checksum_raises_protocol_error",)),
    Mutant("a node keeps answering after its disk fails", "R9a H26", "Node._fail",
           "self.sessions.driver.stop()", "pass",
           (f"{R9}::test_h26_node_stops_handling_messages_as_soon_as_its_disk_fails",)),
    Mutant("an invariant violation in a callback is only logged", "R9c", "Node.serve",
           "        loop.set_exception_handler(self._on_loop_error)\n", "",
           (f"{R9}::test_invariant_violation_in_callback_stops_node",)),
    Mutant("a Halt effect does not stop the driver", "R9c H11", "Driver._carry_out",
           "                self.is_stopped = True\n                self.ports.halt", "                self.ports.halt",
           (f"{R9}::test_h11_node_halts_when_it_receives_two_values_for_the_same_ballot",)),
    Mutant("a node keeps proposing while its disk is stalled", "R9d H26", "Driver.is_disk_stalled",
           "return self.storage.oldest_pending_ms() > STALL_MS", "return False",
           (f"{R9}::test_h26_stalled_disk_blocks_new_grants_but_not_renewals",)),
    Mutant("a missing or outdated row is not detected", "R9b H25", "read_contents",
           "    elif expected.total != contents.ledger.total and not contents.problems:", "    elif False:",
           ("storage/test_sqlite.py::test_row_reverted_to_older_version_is_detected",)),
    Mutant("a damaged log is used up to the damage", "R9b H25", "_continues_behind_a_commit",
           "        if is_behind_commit:\n            return True\n", "",
           ("storage/test_damage.py::test_bit_flip_in_wal_is_detected_or_loses_only_the_latest_writes",)),
    Mutant("a commit with a damaged header is not recognized", "R9b H25", "read_wal",
           "damaged_commit = start", "pass",
           ("storage/test_damage.py::test_bit_flip_in_header_of_second_to_last_commit_is_detected",)),
    Mutant("an unfinished transaction counts as committed", "R9b H25", "read_wal",
           "if size:", "if True:",
           ("storage/test_edges.py::test_r9_wal_reader_ignores_pages_of_incomplete_transaction",)),
    # --- reads, hints and the rest --------------------------------------------------------------------------------
    Mutant("a read reports a minority's value as chosen", "H21", "evaluate",
           "        if quorum.is_met(members):", "        if members:",
           (f"{READS}::test_h21_read_is_inconclusive_when_the_replies_differ",)),
    Mutant("a read restarts the timer", "H21", "Acceptor._peek",
           "        remaining_ms=0)",
           "remaining_ms=0)\n"
           "if register.value is not None:\n"
           "    register.expires_ms = max(register.expires_ms, expiry(register.value, now_ms))",
           (f"{READS}::test_h21_reading_a_lease_does_not_change_the_state_of_the_acceptor",)),
    Mutant("the token of an expired lease is verified", "H21 H32", "Queries._verify.on_read",
           "is_current = is_held and not reading.is_vacant and", "is_current = is_held and",
           (f"{READS}::test_h21_verify_accepts_only_current_term_of_unexpired_lease",)),
    Mutant("a late read undoes a newer declaration", "H21", "Declarations._store_declaration",
           "        if ballot < self._known.get(name, (ZERO, 0))[0]:", "        if False:",
           (f"{NODES}::test_h21_delayed_lookup_result_does_not_overwrite_a_newer_lease_declaration",)),
    Mutant("a late read restores old keys", "H21", "Authenticator._store_keys",
           "        if ballot < self._ballot:\n", "        if False:\n",
           ("node/engine/grants/test_read_repair.py::test_stale_read_does_not_restore_replaced_token_verification_keys",)),
    Mutant("a watch does not report missed terms", "H21", "ChosenValues.record",
           "if value.term not in (before + 1, self.floor + 1) else", "if False else",
           (f"{NODES}::test_watcher_receives_a_resync_event_when_its_node_misses_a_term",)),
    Mutant("the mirrored Lease is not marked as a hint", "H37", "_plan_mirror_lease",
           "ANNOTATION_HINT: HINT, ", "",
           ("controller/leases/test_plan.py::test_h37_manual_edits_to_the_mirror_lease_are_reverted",)),
    *(Mutant(*one) for one in MOVING),
    *(Mutant(*one) for one in BEHIND),
    *(Mutant(*one) for one in FIRST_RENEWAL),
    *(Mutant(*one) for one in NEXT_BALLOT),
    *(Mutant(*one) for one in ENDPOINT_ELECTION),
    *(Mutant(*one) for one in DISK_TIMEOUT),
    *(Mutant(*one) for one in (*ADDRESSES, *ADMINISTRATION, *AROUND, *EPOCHS, *HOLDING, *LIFECYCLE)),
    *(Mutant(*one) for one in BLOCKING),
    *(Mutant(*one) for one in VACANT),
    *(Mutant(*one) for one in ENDPOINT_API),
    *(Mutant(*one) for one in ENDPOINT_NODE),
    *(Mutant(*one) for one in ENDPOINT_PASS),
    *(Mutant(*one) for one in ENDPOINT_SEAL),
    *(Mutant(*one) for one in ENDPOINT_INJECTION),
    *(Mutant(*one) for one in (*LOCKS, *MEMBERS, *OTHER_WORK, *REACHING, *RECOVERY, *STANDBY)),
)  # fmt: skip
