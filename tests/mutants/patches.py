"""One rule left out at a time: which line of production goes, and which directed tests must fail without it.

``run.py`` applies each to a copy of ``operator/`` and runs its tests there. A survivor is a missing test.
"""

from pathlib import Path
from typing import NamedTuple

from mutants.addresses import ADDRESSES
from mutants.administration import ADMINISTRATION
from mutants.around import AROUND
from mutants.behind import BEHIND
from mutants.disk_timeout import DISK_TIMEOUT
from mutants.epochs import EPOCHS
from mutants.first_renewal import FIRST_RENEWAL
from mutants.first_start import LIFECYCLE
from mutants.hanging import NOT_WAITING
from mutants.holding import HOLDING_ON
from mutants.locks import LOCKS
from mutants.members import MEMBERS
from mutants.moving import MOVING
from mutants.other_work import OTHER_WORK
from mutants.places import occurrences, replaced
from mutants.reaching import REACHING
from mutants.recovery import RECOVERY
from mutants.stale import undefined_names
from mutants.standby import STANDBY


class Mutant(NamedTuple):
    """A patch.

    Attributes:
        name: What the mutant does wrong.
        rule: Clauses and holes that it leaves out, as ``rules/README.md`` numbers them.
        place: The function, class or constant that is changed, by its qualified name; wherever it is in the package.
        old: Code that occurs exactly once there; line breaks, indentation and comments do not count.
        new: What stands in its place, indented as ``old`` is.
        tests: Node ids below ``tests/``, or files; at least one test must fail.
    """

    name: str
    rule: str
    place: str
    old: str
    new: str
    tests: tuple[str, ...]

    def applied(self, source: Path) -> tuple[Path, str]:
        """Return which file of a package it changes, and the text of that file then.

        Raises:
            ValueError: The code does not occur exactly once, or the replacement cannot run there.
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
NODES, READS, FOUND = "rules/test_nodes.py", "rules/test_reads.py", "rules/test_regressions.py"
IN_ACCEPTOR, IN_PROPOSER, IN_LEASE = "paxos/test_acceptor.py", "paxos/test_proposer.py", "paxos/test_lease.py"

MUTANTS = (
    # --- R1 -------------------------------------------------------------------------------------------------------
    Mutant("no guard in Prepare", "R1a H8 H9", "Acceptor._prepare",
           "            register.is_live(now_ms)\n            and register.value is not None",
           "            False\n            and register.value is not None",
           (f"{R1}::test_h9_a_live_timer_of_another_nonce_refuses_a_higher_ballot",)),
    Mutant("the guard stops the holder itself", "R1b", "Acceptor._prepare",
           "            and register.value.nonce != msg.nonce\n", "",
           (f"{R1}::test_the_holders_own_nonce_passes_the_guard",)),
    Mutant("evidence is not heard", "R1d", "Acceptor._prepare",
           "            and not lifts_guard("
           "msg.seen[:EVIDENCE_MAX], register.accepted, register.value.nonce, msg.ballot)\n",
           "",
           (f"{R1}::test_two_half_finished_classic_locks_do_not_block_each_other_for_ever",)),
    Mutant("the holder's own ballot counts as evidence", "R1d", "lifts_guard",
           " and pair.nonce != nonce", "",
           (f"{R1}::test_evidence_that_proves_nothing_lifts_no_guard",)),
    Mutant("a lower ballot counts as evidence", "R1d", "lifts_guard",
           "guarded < pair.ballot and ", "",
           (f"{R1}::test_evidence_that_proves_nothing_lifts_no_guard",)),
    Mutant("a promise counts as evidence", "R1d", "Attempt._evidence",
           "            Evidence(ballot, value.nonce) for _, (ballot, value) in sorted(self.reported.items()) "
           "if value is not None\n",
           "            Evidence(ballot, value.nonce if value else '') for _, (ballot, value) in "
           "sorted(self.reported.items())\n",
           (f"{R1}::test_the_evidence_that_a_proposer_shows_is_what_was_accepted_and_not_what_was_promised",)),
    Mutant("an attempt waits for nobody who could lift guards without end", "R1d", "Attempt._after_phase_1_answer",
           "if not self._may_be_lifted():", "if True:",
           (f"{FOUND}::test_r1_the_member_that_knows_of_the_end_of_a_lock_is_waited_for",)),
    Mutant("a look ignores what lifts a guard", "R1d", "_guard_ms",
           "            return 0\n    if any", "            pass\n    if any",
           (f"{FOUND}::test_r1_a_half_finished_release_of_a_lock_without_end_does_not_wait_for_an_operator",)),
    Mutant("the guard stands in Accept, too", "R1c H15", "Acceptor._accept",
           "        if msg.ballot == register.accepted:\n",
           "        if register.is_live(now_ms) and register.value is not None and register.value.nonce != "
           "msg.value.nonce:\n"
           "            return [Respond(origin, Nack(msg.key, msg.ballot, register.promised))]\n"
           "        if msg.ballot == register.accepted:\n",
           (f"{R1}::test_h15_the_guard_does_not_stand_in_accept",)),
    Mutant("the timer ends a millisecond early", "R1e H20", "expiry",
           "now_ms + value.duration_ms + value.lock_delay_ms + 1", "now_ms + value.duration_ms + value.lock_delay_ms",
           (f"{R1}::test_the_guard_ends_with_the_timer_and_not_a_millisecond_sooner",)),
    Mutant("nobody waits for the lock delay", "R1e", "expiry",
           "value.duration_ms + value.lock_delay_ms + 1", "value.duration_ms + 1",
           (f"{R1}::test_the_lock_delay_is_waited_on_top",)),
    Mutant("evidence above the asking ballot counts", "R1d", "lifts_guard",
           " and (asking is None or pair.ballot < asking)", "",
           (f"{R1}::test_evidence_that_proves_nothing_lifts_no_guard",)),
    # --- R2 -------------------------------------------------------------------------------------------------------
    Mutant("a renewal shortens a timer", "R2d", "Acceptor.renew",
           "> register.expires_ms:", "!= register.expires_ms:",
           (f"{R2}::test_a_renewal_never_shortens_a_timer",)),
    Mutant("a release stops the timer of any value", "R2e H23", "Acceptor.release",
           "        if (register.accepted, register.digest) != (msg.ballot, msg.digest) or ", "        if ",
           (f"{R2}::test_h23_a_release_stops_only_the_timer_of_exactly_this_value",)),
    Mutant("a volatile release ends a lock without an end", "R2e", "Acceptor.release",
           "(msg.ballot, msg.digest) or register.expires_ms == NEVER:", "(msg.ballot, msg.digest):",
           (f"{R2}::test_a_volatile_release_does_not_end_a_lock_without_an_end",)),
    Mutant("who lacks the value does not get it", "R2c H2", "Renewals.on_renewed",
           "        if message.unknown and origin != driver.member:\n", "        if False:\n",
           (f"{NODES}::test_a_member_that_lacks_the_value_is_sent_it_r2",)),
    # --- R3 -------------------------------------------------------------------------------------------------------
    Mutant("Prepare takes an equal ballot", "R3c H12", "Acceptor._prepare",
           "        if msg.ballot <= register.promised:", "        if msg.ballot < register.promised:",
           (f"{R3}::test_h12_a_prepare_with_an_equal_ballot_is_refused",)),
    Mutant("two lives share their ballots", "R3b H12", "Proposer.next_ballot",
           "return Ballot(self.counter, self.member, self.incarnation)", "return Ballot(self.counter, self.member, 1)",
           (f"{R3}::test_h12_two_lives_of_one_member_never_share_a_ballot",)),
    Mutant("a ballot proposes twice", "R3a H11", "Attempt.propose",
           "invariant(self.phase is Phase.PREPARED,", "invariant(True,",
           (f"{R3}::test_h11_a_ballot_proposes_once",)),
    Mutant("two values under one ballot are taken", "R3a H11", "Acceptor._accept",
           "            if digest(msg.value) != register.digest:", "            if False:",
           (f"{R3}::test_h11_two_values_under_one_ballot_stop_the_acceptor",)),
    Mutant("an attempt takes a higher ballot for its own repeat", "R3c H12", "Attempt.on_nack",
           " or msg.promised <= self.ballot:", ":",
           (f"{R3}::test_h12_the_repeat_of_an_own_ballot_is_no_refusal_of_it",)),
    Mutant("a poisoned counter is promised", "R3d H12", "Acceptor.handle",
           "        check_ballot(msg.ballot, self.counter_max, msg.epoch)\n", "",
           (f"{R3}::test_h12_a_poisoned_ballot_is_refused_and_leaves_no_trace",)),
    Mutant("a poisoned counter becomes the proposer's own", "R3d H12", "Proposer.observe",
           "if self.counter < ballot.counter <= self.counter + COUNTER_JUMP_MAX:",
           "if self.counter < ballot.counter:",
           (f"{NODES}::test_h12_a_poisoned_ballot_does_not_poison_the_proposer_of_the_node_that_refuses_it",)),
    Mutant("the proposer forgets what it saw", "R3e", "Proposer.observe",
           "            self.counter = ballot.counter", "            pass",
           (f"{IN_PROPOSER}::test_the_next_ballot_is_above_what_was_seen_unless_that_is_poison_r3",)),
    Mutant("a start does not raise the incarnation", "R3b H12 H24", "Boot.next",
           "Boot(self.incarnation + 1,", "Boot(self.incarnation or 1,",
           ("contract/test_storage.py::test_every_opening_is_a_new_life_of_the_same_member",)),
    # --- R4 -------------------------------------------------------------------------------------------------------
    Mutant("Accept does not raise the promise", "R4a H10", "Acceptor._accept.record",
           "promised=msg.ballot",
           "promised=register.promised",
           (f"{R4}::test_h10_an_accept_raises_the_promise_in_the_same_record",)),
    Mutant("Accept below the promise", "R4a H10", "Acceptor._accept",
           "        if msg.ballot < register.promised:", "        if False:",
           (f"{R4}::test_h10_an_accept_below_the_promise_is_refused",)),
    Mutant("the reply leaves before the commit", "R4b H27", "Acceptor",
           "        return [Persist(record)]\n\n    def _install",
           "        return [Persist(record), Respond(origin, Accepted(msg.key, msg.ballot))]\n\n    def _install",
           (f"{R4}::test_h27_an_accept_is_answered_only_by_the_commit_of_its_record",)),
    Mutant("a Prepare overtakes the fsync of an Accept", "R4c H4", "Acceptor.handle",
           "        if register.pending is not None:\n            return self._defer",
           "        if register.pending is not None and not isinstance(msg, Prepare):\n            return self._defer",
           (f"{R4}::test_h4_a_prepare_waits_behind_an_accept_that_is_not_yet_durable",)),
    Mutant("completions are taken out of order", "R4c H27", "Acceptor.persisted",
           "        invariant(register.pending is not None and register.pending[2] == record,",
           "        invariant(register.pending is not None,",
           (f"{R4}::test_h27_records_are_taken_as_durable_in_their_order_or_not_at_all",)),
    Mutant("a shorter duration ends the running timer", "R4e H20", "Acceptor._install",
           "register.expires_ms = max(before_ms, expiry(msg.value, now_ms))",
           "register.expires_ms = expiry(msg.value, now_ms)",
           (f"{R4}::test_a_shorter_duration_of_the_same_holder_does_not_end_its_running_timer",)),
    Mutant("a batch announces itself before it is written", "R4b H27", "Writer._run",
           "self._write(batch)\nif batch:\nself._notify(lambda batch=batch: self._deliver(batch))",
           "self._notify(lambda batch=batch: self._deliver(batch)); self._write(batch)",
           (f"{R9}::test_h27_the_first_batch_that_fails_is_not_announced",)),
    Mutant("the record of a promise forgets the value", "R4d R5b", "Acceptor._prepare",
           "            record = Record(msg.key, msg.ballot, register.accepted, register.value, register.is_released)",
           "            record = Record(msg.key, msg.ballot, register.accepted, None)",
           (f"{IN_ACCEPTOR}::test_a_promise_that_goes_to_the_disk_keeps_what_was_accepted_r4",)),
    # --- R5 -------------------------------------------------------------------------------------------------------
    Mutant("timers are not armed at a restart", "R5a H6", "Acceptor.__init__",
           "                register.expires_ms = expiry(record.value, now_ms)\n", "",
           (f"{R5}::test_h6_in_full_all_nodes_restart_and_bob_waits_a_whole_duration",)),
    Mutant("a restart believes a configured duration", "R5a H6", "Acceptor.__init__",
           "                register.expires_ms = expiry(record.value, now_ms)\n",
           "                register.expires_ms = now_ms + 3_000\n",
           (f"{R5}::test_h6_the_duration_is_the_one_on_the_disk_with_its_lock_delay",)),
    Mutant("no timer where a newer promise stands", "R5a H6", "Acceptor.__init__",
           "                register.expires_ms = expiry(record.value, now_ms)\n",
           "                if record.promised == record.accepted:\n"
           "                    register.expires_ms = expiry(record.value, now_ms)\n",
           (f"{R5}::test_h6_timers_are_armed_also_where_a_newer_promise_stands",)),
    Mutant("promises are volatile", "R5b H5", "Acceptor._prepare",
           "        if msg.ballot.counter <= self.ceiling and", "        if",
           (f"{R4}::test_h5_a_promise_above_the_ceiling_is_answered_only_by_the_commit_of_its_record",)),
    Mutant("a ceiling covers promises before it is durable", "R5b H5", "Acceptor._prepare",
           "        if msg.ballot.counter <= self.ceiling and",
           "        if msg.ballot.counter <= self._ceiling_asked and",
           (f"{R5}::test_h5_a_ceiling_that_is_not_durable_yet_covers_nothing",)),
    Mutant("a restart forgets the ceiling of known registers", "R5c H5", "Acceptor.__init__",
           "            register.promised = max(promised, self._floor)",
           "            register.promised = promised",
           (f"{R5}::test_h5_after_a_restart_every_register_counts_as_promised_up_to_the_ceiling",)),
    Mutant("a restart forgets the ceiling of unknown registers", "R5c H5", "Table._register",
           "Register(self._floor)", "Register()",
           (f"{R5}::test_h5_after_a_restart_every_register_counts_as_promised_up_to_the_ceiling",)),
    Mutant("a late block lowers the ceiling", "R5b H5", "Acceptor.persisted",
           "            self.ceiling = max(self.ceiling, record.counter)", "            self.ceiling = record.counter",
           (f"{IN_ACCEPTOR}::test_a_ceiling_never_goes_down_r5",)),
    # --- R6 -------------------------------------------------------------------------------------------------------
    Mutant("acks of any renewal count", "R6a H16", "Renewals.on_renewed.round_",
           "round_ = self._rounds.get(message.attempt)", "round_ = self._rounds.get(self._attempt)",
           (f"{NODES}::test_h16_a_keepalive_counts_once_a_majority_of_members_acknowledged_it_in_this_attempt",)),
    Mutant("answers to an earlier life count", "R6a H16", "Renewals.__init__",
           "driver.proposer.incarnation << PER_BOOT_BITS", "0",
           (f"{NODES}::test_h16_answers_to_an_earlier_life_count_for_no_renewal_of_the_next",)),
    Mutant("acceptances of any ballot count", "R6a H16", "Attempt.on_accepted",
           "        if self.phase is not Phase.ACCEPTING or msg.ballot != self.ballot:\n",
           "        if self.phase is not Phase.ACCEPTING:\n",
           (f"{R6}::test_h16_answers_that_name_another_ballot_count_for_nothing",)),
    Mutant("half is a majority", "R6b H34", "majority",
           "return size // 2 + 1", "return (size + 1) // 2",
           (f"{R6}::test_h34_a_majority_is_more_than_half",)),
    Mutant("no margin for clocks", "R6d H31", "validity_ms.fair",
           "    fair = duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm)\n", "    fair = duration_ms\n",
           (f"{R6}::test_h31_the_slowest_holder_stops_before_the_fastest_acceptor_lets_go",)),
    Mutant("the slower clock counts", "R6d H31 H32", "elapsed_ms",
           "boot_ms > raw_ms", "boot_ms < raw_ms",
           (f"{R6}::test_h31_h32_the_clock_that_ran_further_decides",)),
    Mutant("a grant counts from its reply", "R6c H16", "Campaign.granted",
           "            self.believe(grant.seq, basis)", "            self.believe(grant.seq, now)",
           (f"{R6}::test_h16_a_grant_counts_from_the_reading_before_its_request",)),
    Mutant("a renewal counts from its reply", "R6c H16", "Campaign.renewed",
           "        self.believe(seq, basis)\n", "        self.believe(seq, now)\n",
           (f"{R6}::test_h16_a_renewal_counts_from_the_reading_before_its_keepalive",)),
    Mutant("a late answer revives", "R6e H18", "Campaign.renewed",
           "        if self.remaining_ms(now) <= 0:\n            # The ack",
           "        if False:\n            # The ack",
           (f"{R6}::test_h18_after_expiry_no_late_answer_revives_the_term",)),
    Mutant("a keepalive covers what was granted after it", "R6c H16", "Tenures.up_to",
           "self._ordinals.items() if number <= ordinal]", "self._ordinals.items()]",
           (f"{R6}::test_h16_a_keepalive_does_not_cover_a_lease_that_was_granted_after_it",)),
    Mutant("a refused lease counts as renewed at the client", "R6b H34", "SessionCore._on_kept_alive",
           "            elif campaign.name not in failed:", "            else:",
           ("client/core/test_session.py::test_keepalive_renews_up_to_its_ordinal_only",)),
    Mutant("a release leaves the belief until it is answered", "R6g H23", "Campaign.released",
           "self.phase = Phase.ENDED\nself.is_released = True\nself.retry = None", "",
           ("client/core/test_session.py::test_release_ends_belief_before_anything_is_sent",)),
    Mutant("a refusal takes an acceptance back", "R6b H34", "Attempt.on_nack.yes",
           "yes = self.accepted if self.phase is Phase.ACCEPTING else self.promises - self.nacks",
           "yes = self.promises - self.nacks",
           (f"{IN_PROPOSER}::test_who_has_accepted_has_accepted_r6",)),
    Mutant("no margin on top of the clocks", "R6d H31", "validity_ms",
           "fair - max(duration_ms // MARGIN_SHARE, MARGIN_MIN_MS)", "fair",
           (f"{IN_LEASE}::test_validity_is_what_the_protocol_says_to_the_millisecond",)),
    Mutant("a holder rounds up", "R6d H20 H31", "validity_ms.fair",
           "    fair = duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm)\n",
           "    fair = -(-duration_ms * (1_000_000 - rho_ppm) // (1_000_000 + rho_ppm))\n",
           (f"{IN_LEASE}::test_validity_is_what_the_protocol_says_to_the_millisecond",)),
    Mutant("who goes on holding gets another term", "R6e R7d H18", "decide",
           "            if held_term:\n", "            if False:\n",
           (f"{R7}::test_h18_who_goes_on_holding_gets_its_own_term_or_nothing",)),
    Mutant("a nonce outlives the boot", "R6e H33 S3", "StateDir._may_continue",
           "record.place, record.boot_id) ==", "record.place, self._boot_id) ==",
           ("sidecar/test_identity.py::test_record_of_others_is_not_used",)),
    # --- R7 -------------------------------------------------------------------------------------------------------
    Mutant("the first value seen counts", "R7a H13", "Attempt.seen",
           "            if value is not None and ballot > best[0]:",
           "            if value is not None and best[1] is None:",
           (f"{R7}::test_h13_the_highest_ballot_counts_in_whatever_order_the_promises_come",)),
    Mutant("a grant keeps the term", "R7b H22", "decide",
           "            return Decision(Value(next_term, holder, duration_ms,",
           "            return Decision(Value(term or 1, holder, duration_ms,",
           (f"{R7}::test_h13_nobody_finishes_a_timed_lease_for_another",)),
    Mutant("a handover keeps the term", "R7b", "decide",
           "            return Decision(Value(next_term, to,", "            return Decision(Value(term, to,",
           (f"{R7}::test_a_hand_over_is_a_grant_and_raises_the_term",)),
    Mutant("a tombstone resets the term", "R7c H22", "decide",
           "Value(term=term, holder=None", "Value(term=0, holder=None",
           (f"{R7}::test_h22_a_tombstone_keeps_the_term",)),
    Mutant("holders are compared by name", "R7d H19", "decide",
           "            if seen is not None and nonce == holder.nonce:",
           "            if seen is not None and seen.holder is not None and seen.holder.name == holder.name:",
           (f"{R7}::test_h19_the_same_name_in_a_new_life_gets_a_new_term",)),
    Mutant("a half-finished classic lock is given to another", "R7a H13", "decide",
           "            if seen is not None and seen.is_permanent:", "            if False:",


    ("rules/test_walkthrough.py::test_5_of_three_half_finished_values_the_highest_counts_is_completed_and_told_to_"
           "everybody",)), Mutant("a continued hold takes a new duration", "R7d H20", "decide", "return "
           "Decision(seen, True) if held_term",
           "return Decision(Value(term, holder, duration_ms), True) if held_term",
           (f"{R7}::test_the_same_nonce_goes_on_under_the_same_term_and_value",)),
    Mutant("any duration is stored", "R7e H20", "Acceptor.handle",
           "            _check_accept(msg)\n", "            pass\n",
           (f"{R7}::test_h20_an_accept_outside_the_bounds_is_refused_and_leaves_no_trace",)),
    # --- R8 -------------------------------------------------------------------------------------------------------
    Mutant("requests of another epoch are weighed", "R8a H28", "Acceptor.handle",
           "        if msg.epoch != self.epoch or self.next is not None:\n            ballot =",
           "        if False:\n            ballot =",
           (f"{R8}::test_h28_requests_of_another_epoch_change_nothing_and_are_told_ours",)),
    Mutant("renewals of another epoch are acknowledged", "R8a H28", "Acceptor.renew",
           "        if msg.epoch != self.epoch or self.next is not None:\n            return Renewed",
           "        if False:\n            return Renewed",
           (f"{R8}::test_h28_requests_of_another_epoch_change_nothing_and_are_told_ours",)),
    Mutant("an answer of another epoch renews", "R8a H28", "Renewals.on_renewed",
           "if round_ is None or message.epoch or origin", "if round_ is None or origin",
           (f"{NODES}::test_another_epoch_acknowledges_no_renewal",)),
    Mutant("hints of another epoch are learned", "R8a H28", "Leases.on_chosen",
           "        if message.epoch != driver.epoch or not", "        if not",
           (f"{R8}::test_h28_hints_of_another_epoch_are_not_learned",)),
    Mutant("strangers vote", "R8b H24 H34", "Quorum.is_met",
           "len(self.members.intersection(yes))", "len(yes)",
           (f"{R8}::test_h24_a_stranger_has_no_vote_in_either_phase",)),
    Mutant("what a stranger reports is heard", "R8b H24", "Attempt.on_promise",
           "msg.ballot != self.ballot or member not in self.quorum.members",
           "msg.ballot != self.ballot",
           (f"{R8}::test_h24_a_stranger_has_no_vote_in_either_phase",)),
    Mutant("an empty directory starts a cluster", "R8d H24", "asks_to_found",
           "settings.bootstrap and ", "",
           (f"{R8}::test_h24_an_empty_directory_alone_never_starts_a_cluster",)),
    Mutant("a cluster starts without all its members", "R8d H24", "obstacle",
           "return answer.silence", 'return ""',
           (f"{R8}::test_a_cluster_starts_when_all_initial_members_answer_and_are_blank",)),
    Mutant("a blank disk takes part in the cluster that runs without it", "R8e H24", "Driver.__init__",
           "configuration.epoch if has_begun and configuration.member(member) is not None else 0",
           "configuration.epoch",
           (f"{R8}::test_h24_a_lost_disk_does_not_come_back_as_the_member_that_it_was",)),
    Mutant("a copied disk is a second initial member", "R8e H24", "_as_founder",
           "not facts.has_data and len(identities)", "False and len(identities)",
           (f"{R8}::test_a_copied_disk_is_no_second_member",)),
    Mutant("a disk that went back is talked to", "R8e H24 H33", "Directory._history_refusal",
           "        if boot.conflicts_with(known):", "        if False:",
           (f"{R8}::test_h24_h33_a_disk_that_went_back_in_time_is_refused",)),
    Mutant("a copied disk is talked to", "R8e H24 H33", "Boot.conflicts_with",
           "        return starts < len(nonces)", "        return 0 < starts < len(nonces)",
           (f"{R8}::test_h24_h33_two_lives_with_one_incarnation_are_a_copied_disk",)),
    Mutant("lives of peers are forgotten at a restart", "R8e H24", "Directory._remember",
           "        self._storage.remember_peer(member, boot, lambda: None)\n", "",
           (f"{R8}::test_h24_lives_of_peers_are_remembered_over_a_restart",)),
    Mutant("other members under the same epoch are talked to", "R8a H28", "Directory.refusal",
           "        if hello.epoch == configuration.epoch and hello.configuration not in",
           "        if False and b'' not in",
           (f"{R8}::test_h28_h36_who_does_not_belong_here_is_refused_in_one_sentence",)),
    Mutant("any version is talked to", "R8a H36", "Directory.refusal",
           "        if hello.version_min > PROTOCOL_MAX or hello.version_max < PROTOCOL_MIN:", "        if False:",
           (f"{R8}::test_h28_h36_who_does_not_belong_here_is_refused_in_one_sentence",)),
    Mutant("another cluster is talked to", "R8a H28", "Directory.refusal",
           "        if hello.cluster != configuration.cluster:", "        if False:",
           (f"{R8}::test_h28_h36_who_does_not_belong_here_is_refused_in_one_sentence",)),
    Mutant("a disk that went back once may come again", "R8e H24 H33", "Directory._history_refusal",
           "            self._remember(hello.member, Boot(QUARANTINED, \"\"))\n", "",
           ("rules/test_regressions.py::test_h24_h33_a_disk_that_went_back_once_is_refused_for_good",)),
    Mutant("an ended life is talked to", "R8e H24", "Directory._history_refusal",
           "        if boot.incarnation < known.incarnation:", "        if False:",
           (f"{R8}::test_h24_a_life_that_has_ended_is_refused_but_proves_nothing",)),
    Mutant("a late hello of an ended life keeps its member out", "R8e H24", "Directory._history_refusal",
           "        if boot.conflicts_with(known):",
           "        if boot.conflicts_with(known) or boot.incarnation < known.incarnation:",
           ("rules/test_regressions.py::"
            "test_h24_the_hello_of_an_ended_life_that_comes_late_is_no_proof_of_a_rolled_back_disk",)),
    Mutant("a disk that went back and was started often votes", "R8e H24 H33", "Boot.conflicts_with",
           "        return starts < len(nonces) and", "        return older is self and starts < len(nonces) and",
           ("rules/test_regressions.py::"
            "test_h24_h33_a_disk_that_went_back_and_was_started_often_meanwhile_is_refused",)),
    # --- R9 -------------------------------------------------------------------------------------------------------
    Mutant("a failed disk is written again", "R9a H26", "Writer._run",
           "            self._has_failed = True\n",
           "            self._thread = threading.Thread(target=self._run, daemon=True)\n"
           "            self._thread.start()\n",
           ("contract/test_storage.py::test_failed_batch_is_never_announced",)),
    Mutant("commits are not synced", "R9a H26", "_connect",
           '"synchronous=FULL"', '"synchronous=NORMAL"',
           ("storage/test_sqlite.py::test_commit_means_fsync",)),
    Mutant("a record with a bad checksum is read", "R9b H25", "Ledger.check",
           '        return "" if self._add_checksum(kind, key, data) == crc else ',
           '        return "" if self._add_checksum(kind, key, data) or True else ',
           (f"{R9}::test_h25_a_record_whose_checksum_fails_keeps_the_node_out",)),
    Mutant("a frame with a bad checksum is read", "R9b H25", "Decoder._frames",
           "            if _crc32c(body) != checksum:", "            if False:",
           (f"{R9}::test_h25_a_frame_whose_checksum_fails_ends_the_connection",)),
    Mutant("a node whose disk failed answers on", "R9a H26", "Node._fail",
           "self.sessions.driver.stop()", "pass",
           (f"{R9}::test_h26_a_node_stops_answering_in_the_moment_in_which_its_disk_fails",)),
    Mutant("a broken rule in a callback is logged and forgotten", "R9c", "Node.serve",
           "        loop.set_exception_handler(self._on_loop_error)\n", "",
           (f"{R9}::test_a_broken_rule_in_a_callback_ends_the_process",)),
    Mutant("proof of a bug does not stop the node", "R9c H11", "Driver._carry_out",
           "                self.is_stopped = True\n                self.ports.halt", "                self.ports.halt",
           (f"{R9}::test_h11_proof_of_a_bug_stops_the_node",)),
    Mutant("a stalled disk proposes on", "R9d H26", "Driver.is_disk_stalled",
           "return self.storage.oldest_pending_ms() > STALL_MS", "return False",
           (f"{R9}::test_h26_a_stalled_disk_stops_new_owners_and_no_renewals",)),
    Mutant("a row that is missing or old is not missed", "R9b H25", "read_contents",
           "    elif expected.total != contents.ledger.total and not contents.problems:", "    elif False:",
           ("storage/test_sqlite.py::test_row_that_went_back_to_an_older_version_is_seen",)),
    Mutant("a damaged log is believed up to the damage", "R9b H25", "_continues_behind_a_commit",
           "        if is_behind_commit:\n            return True\n", "",
           ("storage/test_damage.py::test_flipped_bit_in_the_log_loses_at_most_the_last_transaction",)),
    Mutant("a commit with a damaged header is not recognized", "R9b H25", "read_wal",
           "damaged_commit = start", "pass",
           ("storage/test_damage.py::test_bit_flip_in_header_of_second_last_commit_is_detected",)),
    Mutant("pages of an unfinished transaction are read", "R9b H25", "read_wal",
           "        unfinished[number] = page\n", "        unfinished[number] = pages[number] = page\n",
           ("storage/test_edges.py::test_r9_pages_of_a_transaction_without_an_end_are_none_of_the_database",)),
    # --- reads, hints and the rest ----------------------------------------------------------------------------------
    Mutant("a read by a minority is chosen", "H21", "evaluate",
           "        if quorum.is_met(members):", "        if members:",
           (f"{READS}::test_h21_two_that_differ_are_in_transition",)),
    Mutant("a look restarts the timer", "H21", "Acceptor._peek",
           "        remaining_ms=0)",
           "remaining_ms=0)\n"
           "if register.value is not None:\n"
           "    register.expires_ms = max(register.expires_ms, expiry(register.value, now_ms))",
           (f"{READS}::test_h21_a_peek_changes_neither_ballots_nor_timers_nor_the_disk",)),
    Mutant("a token of a lease that has run out is verified", "H21 H32", "Queries._verify.on_read",
           "is_current = is_held and not reading.is_vacant and", "is_current = is_held and",
           (f"{READS}::test_h21_a_token_is_verified_by_a_majority_and_fails_once_the_lease_has_run_out",)),
    Mutant("a late read undoes a newer declaration", "H21", "Declarations._store_declaration",
           "        if ballot < self._known.get(name, (ZERO, 0))[0]:", "        if False:",
           (f"{NODES}::test_a_read_that_comes_back_late_does_not_undo_a_newer_declaration",)),
    Mutant("a late read brings old keys back", "H21", "Authenticator._store_keys",
           "        if ballot < self._ballot:\n", "        if False:\n",
           ("node/engine/grants/test_read_repair.py::test_a_read_that_began_before_newer_keys_came_brings_the_old_ones_not_back",)),
    Mutant("a watch hides what it missed", "H21", "ChosenValues.record",
           "if value.term not in (before + 1, self.floor + 1) else", "if False else",
           (f"{NODES}::test_a_watch_says_where_it_has_missed_a_term",)),
    Mutant("the mirror is no hint", "H37", "_plan_mirror_lease",
           "{ANNOTATION_HINT: HINT, f\"{GROUP}/term\"", "{f\"{GROUP}/term\"",
           ("controller/leases/test_plan.py::test_h37_the_mirror_says_that_it_is_a_hint_and_nothing_is_read_from_it",)),
    *(Mutant(*one) for one in MOVING),
    *(Mutant(*one) for one in BEHIND),
    *(Mutant(*one) for one in FIRST_RENEWAL),
    *(Mutant(*one) for one in DISK_TIMEOUT),
    *(Mutant(*one) for one in (*ADDRESSES, *ADMINISTRATION, *AROUND, *EPOCHS, *HOLDING_ON, *LIFECYCLE)),
    *(Mutant(*one) for one in NOT_WAITING),
    *(Mutant(*one) for one in (*LOCKS, *MEMBERS, *OTHER_WORK, *REACHING, *RECOVERY, *STANDBY)),
)  # fmt: skip
