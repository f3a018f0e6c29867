"""The proposing half of a node: ballots of the real ``Attempt``, renewals, and the sentences for what they do."""

from typing import Final, Literal

from leaderlease.cli.ui.scenes.stage import EPOCH, KEY, NODES, QUORUM, Answer, Grant, Request, Stage, Vote
from leaderlease.cli.ui.scenes.story import count_text, holder_text, nodes_text, value_text
from leaderlease.cli.ui.scenes.views import Tone
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.majority import Tally
from leaderlease.paxos.messages import Accept, Accepted, Guarded, Nack, Prepare, Promise, Renew, Renewed, RenewItem
from leaderlease.paxos.proposer import Acquire, Attempt, Intent, Outcome, Phase, Proposer, Send, Vacate

BALLOTS_MAX: Final = 4
"""How many ballots a node tries for one request before it answers "unknown"."""
REPEATS_MAX: Final = 1
"""How often a node repeats the unanswered messages of one request."""


def send_answer(stage: Stage, node: str, answer: Answer) -> None:
    """Send a node's answer to its client."""
    label = f"{answer.kind}: {answer.detail}" if answer.detail else answer.kind
    tone: Tone = "good" if answer.kind in ("granted", "renewed", "released") else "warn"
    stage.send(node, answer.request.holder.name, answer, label=label, tone=tone)


class Proposal:
    """The ballots of one node for one request. Without a request, it ends after phase 1, until ``adopt`` is called."""

    def __init__(self, stage: Stage, proposer: Proposer, nonce: str, request: Request | None) -> None:
        self.stage = stage
        self.proposer = proposer
        self.node = proposer.member
        self.nonce = nonce
        self.request = request
        self.is_open = True
        self._ballots = 0
        self._repeats = 0
        self._round_trips = 0
        self._sends: list[Send] = []
        self._has_news = False
        self._begin()

    @property
    def work(self) -> str:
        """The ballot and its phase, for the node's card."""
        phase = {Phase.PREPARING: "phase 1", Phase.PREPARED: "prepared"}.get(self.attempt.phase, "phase 2")
        return f"ballot {self._ballot}, {phase}"

    def adopt(self, request: Request) -> None:
        """Propose for a request under the ballot that was prepared in advance."""
        self.request = request
        self.nonce = request.holder.nonce
        self.is_open = True
        self._round_trips = 0
        self._say(f"skipped phase 1, because it had prepared ballot {self._ballot} in advance.")
        self._sends = self.attempt.propose(self._intent(request))
        self._has_news = True

    def take(self, source: str, vote: Vote) -> None:
        """Give an acceptor's answer to the attempt, if it is for this ballot."""
        if isinstance(vote, Renewed) or vote.ballot != self.attempt.ballot:
            return
        self._has_news = True
        match vote:
            case Promise():
                self._sends += self.attempt.on_promise(source, vote)
            case Guarded():
                self._sends += self.attempt.on_guarded(source, vote)
            case Nack():
                self._has_lost_promise |= vote.promised == vote.ballot
                self._sends += self.attempt.on_nack(source, vote)
            case Accepted():
                self._sends += self.attempt.on_accepted(source, vote)

    def conclude(self) -> None:
        """Act on the answers of this step."""
        if not self._has_news:
            return
        attempt, sends = self.attempt, self._sends
        self._has_news, self._sends = False, []
        if attempt.outcome is not None:
            self._end(attempt.outcome)
        elif attempt.phase is Phase.PREPARED:
            self.is_open = False
            self._say(f"got promises from a majority, and keeps ballot {self._ballot} for the next request.")
        elif accepts := [send for send in sends if isinstance(send[1], Accept)]:
            self._explain_proposal()
            self._send(accepts)
        elif sends:
            self._say(
                f"asked {nodes_text(target for target, _ in sends)} again, with evidence that the guarded attempt is "
                "over: another node has accepted a later holder, or has seen the release."
            )
            self._send(sends)
        else:
            self._say(f"had {self._tally()} for ballot {self._ballot}, needed {QUORUM.need}, and waited.")

    def time_out(self) -> None:
        """Repeat the ballot's messages, try a higher ballot, or give up."""
        attempt = self.attempt
        again = [send for send in attempt.repeat() if send[0] in self.stage.up]
        answered = attempt.promises | attempt.guarded.keys() | attempt.nacks
        if attempt.nacks:
            self._end(Outcome.PREEMPTED)
        elif self._has_lost_promise and attempt.phase is Phase.PREPARING:
            self._say(f"gave up ballot {self._ballot}, because a lost promise is not given again.", "warn")
            self._retry()
        elif again and self._repeats < REPEATS_MAX:
            self._repeats += 1
            self._say(f"had no answer from {nodes_text(target for target, _ in again)}, and sent the message again.")
            self._send(again)
        elif attempt.phase is Phase.ACCEPTING:
            self._say(f"gave up with {self._tally()}. The silent nodes may have accepted, too.", "warn")
            self._answer("unknown")
        elif attempt.guarded and QUORUM.is_met(answered):
            self._end(Outcome.LIVE)
        else:
            self._say(f"gave up ballot {self._ballot}: {QUORUM.missing(answered)}.", "warn")
            self._answer("error", QUORUM.missing(answered))

    @property
    def _ballot(self) -> str:
        return self.stage.story.ballot(self.attempt.ballot)

    def _intent(self, request: Request) -> Intent:
        if request.kind == "release":
            return Vacate(request.holder.nonce)
        held_term = request.grant.value.term if request.grant is not None else 0
        return Acquire(request.holder, self.stage.duration_ms, held_term=held_term)

    def _begin(self) -> None:
        self._ballots += 1
        self._has_lost_promise = False
        self.attempt = Attempt(
            key=KEY,
            ballot=self.proposer.next_ballot(),
            epoch=EPOCH,
            quorum=QUORUM,
            nonce=self.nonce,
            intent=self._intent(self.request) if self.request is not None else None,
            awaited=frozenset(self.stage.up),
        )
        self._say(f"began phase 1 with ballot {self._ballot}, and asked every node: “will you let it decide?”")
        self._send(self.attempt.start())

    def _retry(self) -> None:
        if self._ballots < BALLOTS_MAX:
            self._begin()
        else:
            self._answer("unknown")

    def _send(self, sends: list[Send]) -> None:
        self._round_trips += 1
        for target, message in sends:
            if isinstance(message, Accept):
                label = f"accept {self._ballot}: {value_text(message.value)}"
            elif isinstance(message, Prepare):
                label = f"prepare {self._ballot}{' with evidence' if message.seen else ''}"
            else:
                label = f"release {self.stage.story.ballot(message.ballot)}"
            self.stage.send(self.node, target, message, label=label)

    def _explain_proposal(self) -> None:
        assert self.attempt.decision is not None
        value = self.attempt.decision.value
        ballot, seen = self.attempt.seen()
        counting = ", counting those who refused," if self.attempt.guarded else ""
        found = f"The highest report{counting} was “{self.stage.story.accepted(ballot, seen)}”"
        if seen is None:
            why = "None of them had accepted anything."
        elif not self.attempt.decision.is_wanted:
            why = f"{found}. That may be decided and never expires, so it must be finished first."
        elif value == seen:
            why = f"{found}. That is the client who asks now, so the term stays."
        elif value.holder is None:
            why = f"{found}, which is the lock to release."
        else:
            why = f"{found}, with term {seen.term}. That term is over or never began, so the next one is free."
        self._say(f"had promises from {nodes_text(self.attempt.promises)}: a majority. {why}")
        self._say(f"began phase 2, and proposed “{value_text(value)}”.")

    def _tally(self) -> str:
        if self.attempt.decision is None:
            return count_text(len(self.attempt.promises), "promise")
        return count_text(len(self.attempt.accepted), "acceptance")

    def _end(self, outcome: Outcome) -> None:
        attempt = self.attempt
        if outcome is Outcome.PREEMPTED:
            higher = self.stage.story.ballot(attempt.preempted_by)
            self._say(f"gave up ballot {self._ballot} with {self._tally()}, having heard of ballot {higher}.", "warn")
            self._retry()
        elif outcome is Outcome.LIVE:
            guard = max(attempt.guarded.values(), key=lambda guard: guard.accepted)
            guards = [node for node, other in attempt.guarded.items() if other.value == guard.value]
            holder = holder_text(guard.value)
            if self.request is not None and self.request.holder.name == holder:
                holder += "’s earlier term"
            self._say(
                f"got {self._tally()} for ballot {self._ballot}, needed {QUORUM.need}, and proposed nothing. "
                f"It was told that {holder} is still guarded.",
                "warn",
            )
            self._answer("denied", f"{holder} {'has' if QUORUM.is_met(guards) else 'may have'} it")
        elif attempt.decision is not None:
            self._say(
                f"heard “accepted” from a majority, after {count_text(self._round_trips, 'round trip')}, "
                "and so knew the decision."
            )
            self._answer_with(attempt.decision.value)
        else:
            self._say("got a majority of promises, and learned that the client’s term is already over.")
            self._answer("released" if isinstance(attempt.intent, Vacate) else "denied")

    def _answer_with(self, value: Value) -> None:
        if isinstance(self.attempt.intent, Vacate):
            self._answer("released")
        elif value.nonce == self.nonce:
            self._answer("granted", f"term {value.term}", Grant(self.attempt.ballot, value))
        else:
            self._answer("denied", f"{holder_text(value)} has it")

    def _answer(
        self,
        kind: Literal["granted", "released", "denied", "unknown", "error"],
        detail: str = "",
        grant: Grant | None = None,
    ) -> None:
        self.is_open = False
        if self.request is not None:
            send_answer(self.stage, self.node, Answer(request=self.request, kind=kind, detail=detail, grant=grant))

    def _say(self, predicate: str, tone: Tone = "plain") -> None:
        self.stage.story.say_of(self.node, predicate, tone)


class Renewal:
    """One renewal of a grant.

    Attributes:
        needs_ballot: Whether a majority has answered, but too few have renewed.
    """

    work = "renewing"

    def __init__(self, stage: Stage, node: str, request: Request, grant: Grant) -> None:
        self.stage = stage
        self.node = node
        self.request = request
        self.grant = grant
        self.is_open = True
        self.needs_ballot = False
        self._yes: set[str] = set()
        self._no: set[str] = set()
        self._number = stage.next_number()
        renew = Renew(
            epoch=EPOCH,
            attempt=self._number,
            member=grant.ballot.member,
            incarnation=grant.ballot.incarnation,
            items=(RenewItem(KEY, grant.ballot.counter, digest(grant.value)),),
        )
        ballot = stage.story.ballot(grant.ballot)
        stage.story.say_of(node, f"repeated the accepted ballot {ballot} to every node. A renewal needs no phase 1.")
        for target in NODES:
            stage.send(node, target, renew, label=f"renew {ballot}")

    def take(self, source: str, vote: Vote) -> None:
        """Count an acceptor's answer, if it is for this renewal."""
        if isinstance(vote, Renewed) and vote.attempt == self._number:
            (self._no if vote.nacked or vote.unknown else self._yes).add(source)

    def conclude(self) -> None:
        """Act on the answers of this step."""
        tally = QUORUM.tally(self._yes, self._no)
        if tally is Tally.WON:
            self.is_open = False
            self.stage.story.say_of(self.node, f"heard “renewed” from {nodes_text(self._yes)}: a majority.")
            send_answer(self.stage, self.node, Answer(self.request, "renewed", grant=self.grant))
        elif tally is Tally.LOST:
            self.time_out()
        elif self._yes or self._no:
            renewals = count_text(len(self._yes), "renewal")
            self.stage.story.say_of(self.node, f"had {renewals}, needed {QUORUM.need}, and waited.")

    def time_out(self) -> None:
        """Give up, or ask for a new ballot."""
        self.is_open = False
        answered = self._yes | self._no
        self.needs_ballot = QUORUM.is_met(answered)
        if self.needs_ballot:
            self.stage.story.say_of(self.node, "got too few renewals, so the holder needs a new ballot.", "warn")
        else:
            self.stage.story.say_of(self.node, f"gave up the renewal: {QUORUM.missing(answered)}.", "warn")
            send_answer(self.stage, self.node, Answer(self.request, "error", QUORUM.missing(answered)))
