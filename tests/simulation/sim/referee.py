"""Checks invariants during a simulator run, and records a history for the checkers that run afterwards.

- When a client starts to believe that it holds a lease, every other client's validity is read from its own clocks. The
  check is exact, has no tolerance, and includes paused processes.
- Each message from a member is compared with its disk at that moment (R4), its earlier promises, and all earlier
  proposals. A violation is therefore detected where it occurs, before it produces two holders.
- An observer never changes the run.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.errors import LeaderLeaseError
from leaderlease.paxos.lease import Value
from leaderlease.paxos.register import LEASE, Record
from leaderlease.wire import session as wire
from simulation.sim.judge import MemberJudge
from simulation.sim.linearizability import Op
from support.checkers.history import Event, Kind

if TYPE_CHECKING:
    from simulation.sim.actor import Actor
    from simulation.sim.engine import Process
    from simulation.sim.member import Node


class Referee(MemberJudge):
    """Extends ``MemberJudge`` to check responses to clients, and which leases the clients believe they hold."""

    era_began_ms = -1.0
    """When the quorum was last given up."""

    # --- what is true ---

    def begin_era(self) -> None:
        """Record the time of a recovery."""
        super().begin_era()
        self.era_began_ms = self.world.engine.now

    def installed(self, node: Node, record: Record, *, is_whole: bool = True, is_vote: bool = True) -> None:
        """Pass a stored value to the judge of answers."""
        super().installed(node, record, is_whole=is_whole, is_vote=is_vote)
        if record.value is not None:
            self.world.answers.truth.stored(record.key, record.value)

    def _decided(self, record: Record, epoch: int) -> None:
        before = self.chosen_value(record.key)
        super()._decided(record, epoch)
        if (value := self.chosen_value(record.key)) is not None and value != before:
            self.world.answers.chosen(record.key, before, value)

    def chosen_value(self, key: str) -> Value | None:
        """Return the latest chosen value of a register."""
        return self._key(key).top_value

    def renewed_ms(self, key: str, nonce: str) -> float:
        """Return when a member last started a whole timer for this nonce, or -1 if none has."""
        return max(self._armed.get((key, nonce), {}).values(), default=-1.0)

    # --- replies to clients ---

    def heard(self, actor: Actor, message: Any) -> None:
        """Check a message from a node to a client."""
        counts = self.counts
        match message:
            case wire.Granted():
                if not self.is_chosen(message.name, message.term, message.nonce):
                    self.violated(
                        f"honesty: {actor.name} is granted {message.name} term {message.term}, which was not chosen"
                    )
            case wire.KeptAlive():
                counts["a renewal was refused to a client" if message.failed else "a keepalive renewed"] += 1
            case wire.LeaseConfirmed():
                counts["a lease was taken over under a higher ballot"] += 1
            case wire.Lost():
                counts[f"lost: {message.reason}"] += 1
            case wire.GoAway():
                counts["a client was sent elsewhere"] += 1
            case wire.Failed():
                counts[f"failed: {message.code}"] += 1
                self._is_not_robbed(actor, message)
            case wire.Refused():
                counts["a client was refused"] += 1
            case wire.Verified():
                counts["a token was verified" if message.is_current else "a stale token was recognised"] += 1

    def _is_not_robbed(self, actor: Actor, message: wire.Failed) -> None:
        """Check that no node rejects an acquire request from the holder, whatever the lease declaration (S4)."""
        campaign = actor.core.campaigns.at_node.asks.get(message.request)
        if campaign is None or message.code != "refused" or not self.believes(actor, campaign):
            return
        value, nonce = self._key(LEASE + campaign.name).top_value, campaign.holder.nonce
        if value is not None and value.nonce == nonce and nonce not in self._released_nonces:
            self.violated(f"honesty: {actor.name} holds {campaign.name}, and is refused: {message.text}")

    def _event(self, kind: Kind, lease: str, nonce: str, term: int, until_ms: float = 0.0, node: str = "") -> None:
        self.history.append(Event(self.world.engine.now, kind, lease, nonce, term, until_ms, node))

    def _until(self, actor: Actor, campaign: Campaign) -> float:
        """Return the simulated time at which the client's lease expires, assuming its machine is not suspended.

        Only one clock runs during a suspend, so ``suspended`` records a corrected time.
        """
        belief = campaign.belief
        assert belief is not None
        now, clock = self.world.engine.now, actor.process.clock
        if belief.validity_ms == float("inf"):
            return float("inf")
        reading = actor.clock()
        left_boot = belief.validity_ms - (reading.boot_ms - belief.basis.boot_ms)
        left_raw = belief.validity_ms - (reading.raw_ms - belief.basis.raw_ms)
        ends_raw = float("inf") if clock.suspended_since is not None else now + left_raw / clock.rates[0]
        return min(now + left_boot / clock.rates[1], ends_raw)

    def suspended(self, process: Process) -> None:
        """Record new expiry times for a suspended holder, based on the clock that keeps running (protocol, section 4).

        After resuming, the holder uses both clocks again. If its lease then expires earlier, the holder reports the
        loss.
        """
        for name, believing in self._believing.items():
            for nonce, (actor, campaign) in believing.items():
                if actor.process is process and self.believes(actor, campaign):
                    self._event(Kind.RENEWED, name, nonce, campaign.term, self._until(actor, campaign))

    def asked(self, actor: Actor, campaign: Campaign) -> None:
        """Record the start of a campaign."""
        nonce = campaign.holder.nonce
        self.live_nonces[nonce] = actor
        op = Op("acquire", nonce, self.world.engine.now)
        self._acquires[nonce] = op
        self.operations.setdefault(campaign.name, []).append(op)

    def won(self, actor: Actor, campaign: Campaign) -> None:
        """Record that a client has acquired a lease, and check mutual exclusion, term order and durability."""
        now, name, nonce = self.world.engine.now, campaign.name, campaign.holder.nonce
        self.world.engine.say(actor.name, f"BELIEVES {name} term {campaign.term}, nonce {nonce[:8]}")
        for other, (owner, theirs) in self._believing.setdefault(name, {}).items():
            if other != nonce and theirs.remaining_ms(owner.clock()) > 0 and not owner.process.is_dead:
                self.violated(
                    f"belief: {actor.name} believes term {campaign.term} of {name} now, while {owner.name} believes "
                    f"term {theirs.term} for another {theirs.remaining_ms(owner.clock()):.1f} ms of its clock"
                )
        self._is_guarded(actor, campaign)
        self._count_win(actor, campaign)
        self.world.chronicle.won(actor, campaign)
        self._believing[name][nonce] = (actor, campaign)
        self.lock_delays_ms[nonce] = campaign.lock_delay_ms or 0
        self._event(Kind.BELIEVE, name, nonce, campaign.term, self._until(actor, campaign))
        before = self._terms.get(name)
        if before is not None and campaign.term <= before[0]:
            self.violated(f"tokens: term {campaign.term} of {name} is granted after term {before[0]}")
        self._terms[name] = (campaign.term, campaign.duration_ms, nonce)
        self._acknowledged[name] = max(self._acknowledged.get(name, 0), campaign.term)
        op = self._acquires[nonce]
        op.returned, op.term = now, campaign.term
        self.check_disks(name)

    def _count_win(self, actor: Actor, campaign: Campaign) -> None:
        counts, before = self.counts, self._terms.get(campaign.name)
        counts["granted"] += 1
        counts["granted for ever"] += campaign.duration_ms is None
        counts["granted by another node than it first asked"] += len(actor.asked_at[campaign.holder.nonce]) > 1
        if before is None:
            return
        term, duration_ms, nonce = before
        counts["a new term has another duration"] += duration_ms != campaign.duration_ms
        counts["terms were skipped"] += campaign.term > term + 1
        how = self._ended.get(nonce, "")
        owner = self.live_nonces.get(nonce)
        if how == "released":
            counts["taken after a release"] += 1
        elif how == "died":
            counts["taken after its holder died"] += 1
        elif owner is not None and not owner.process.is_dead:
            counts["taken after expiry, the old holder alive"] += 1
            if owner.process.is_stopped:
                counts["taken while the old holder was stopped"] += 1
        lease = campaign.owner
        if how and how != "released" and lease is not None and lease.lock_delay_ms:
            counts["taken after a lock delay"] += 1

    def renewed(self, actor: Actor, campaign: Campaign) -> None:
        """Check and record a client's lease renewal."""
        if campaign.duration_ms is not None:
            self._is_guarded(actor, campaign)
        self._event(Kind.RENEWED, campaign.name, campaign.holder.nonce, campaign.term, self._until(actor, campaign))

    def stopped(self, actor: Actor, campaign: Campaign, how: str) -> None:
        """Record that a client no longer considers itself the holder of a lease."""
        nonce = campaign.holder.nonce
        self.world.engine.say(actor.name, f"no longer believes {campaign.name} term {campaign.term}: {how}")
        if self._believing.get(campaign.name, {}).pop(nonce, None) is not None:
            self._event(Kind.UNBELIEVE, campaign.name, nonce, campaign.term)
        self._ended[nonce] = how
        if how.startswith("lost: no renewal"):
            self.counts["a belief ended by its own clock"] += 1
        self.world.chronicle.stopped(campaign, how)

    def rejected(self, actor: Actor, campaign: Campaign, denied: Any, error: LeaderLeaseError | None) -> None:
        """Record that a campaign ended without a grant."""
        nonce = campaign.holder.nonce
        op = self._acquires[nonce]
        self._ended[nonce] = "denied" if error is None else f"failed with {type(error).__name__}"
        if denied is not None and actor.times_asked[nonce] > 1:
            # The denial covers only one node's queue. A request sent to another node may still be granted.
            self.counts["denied after it had asked elsewhere"] += 1
        elif denied is not None:
            self.counts["denied"] += 1
            self._event(Kind.DENIED, campaign.name, nonce, 0)
            op.kind, op.returned = "denied", self.world.engine.now
        else:
            self.counts[f"rejected: {getattr(error, 'code', '')}"] += 1
            self._event(Kind.UNKNOWN, campaign.name, nonce, 0)

    def gave_up(self, actor: Actor, campaign: Campaign) -> None:
        """Record an abandoned campaign, whose outcome stays unknown."""
        self._event(Kind.UNKNOWN, campaign.name, campaign.holder.nonce, 0)
        self.counts["abandoned while it asked"] += 1
        has_moved = len(actor.asked_at.get(campaign.holder.nonce, ())) > 1
        self._ended[campaign.holder.nonce] = "gave up after a move" if has_moved else "gave up"

    def outcome(self, nonce: str) -> str:
        """Return how the campaign with this nonce has ended for its client."""
        return self._ended[nonce]

    def is_wanted(self, nonce: str) -> bool:
        """Return whether a live process is requesting or holding a lease with this nonce."""
        actor = self.live_nonces.get(nonce)
        return (
            actor is not None
            and not actor.process.is_dead
            and any(campaign.holder.nonce == nonce for campaign in actor.campaigns.values())
        )

    def is_orphaned(self, nonce: str) -> bool:
        """Return whether the client of this nonce has died while it still wanted, held or released its lease.

        An administrator revokes only such a lock. Any other lock that nobody holds is a fault of the product.
        """
        actor = self.live_nonces[nonce]
        return actor.process.is_dead and not actor.has_finished(nonce)

    # --- requests ------------------------------------------------------------------------------------------------

    def releasing(self, actor: Actor, campaign: Campaign, successor: str) -> Callable[[Any, Any], None]:
        """Record a release request and return the callback for its reply."""
        self._released_nonces.add(campaign.holder.nonce)
        op = Op("release", campaign.holder.nonce, self.world.engine.now)
        if campaign.duration_ms is None:
            self.operations[campaign.name].append(op)

        def answered(message: Any, error: Any) -> None:
            if error is None:
                op.returned = self.world.engine.now
                self.counts["released"] += 1
            else:
                self.counts[f"release answered {error.code}"] += 1

        return answered

    def reading(self, actor: Actor, message: Any) -> Callable[[Any, Any], None] | None:
        """Record a client request, and return a callback for its reply, or None if the reply is not tracked."""
        match message:
            case wire.GetRequest(_, name):
                began = self.world.engine.now
                return lambda answer, error: self._read(actor, name, began, answer, error)
            case wire.RevokeRequest(_, name, _):
                self.world.chronicle.revoked(name, message.term)
                op = Op("revoke", "", self.world.engine.now, term=message.term)
                self.operations.setdefault(name, []).append(op)

                def revoked(answer: Any, error: Any) -> None:
                    if error is None:
                        op.returned = self.world.engine.now
                        self.counts["revoked"] += 1

                return revoked
            case wire.ReleaseRequest(_, name, nonce):
                self._released_nonces.add(nonce)
                self.world.chronicle.revoked(name)
                op = Op("release", nonce, self.world.engine.now)
                if self.last_term(name)[1] is None:
                    self.operations[name].append(op)
                return lambda answer, error: setattr(op, "returned", self.world.engine.now if error is None else 1e999)
            case wire.DeclareRequest():
                return lambda answer, error: self.counts.update(["declared" if error is None else "declaring failed"])
            case _:
                return None

    def _read(self, actor: Actor, name: str, began: float, answer: Any, error: Any) -> None:
        if error is not None or not answer.items:
            return
        info = answer.items[0]
        if info.state == "in transition":
            self.counts["read as in transition"] += 1
            self.world.was_read(actor, info)
        elif info.state == "held":
            nonce = info.holder.nonce
            if not self.is_chosen(name, info.term, nonce):
                self.violated(
                    f"honesty: a read reports {nonce[:8]} as the holder of term {info.term} of {name}, which was not "
                    "chosen"
                )
            if self.owns_term(name, info.term, nonce):
                self._event(Kind.CHOSEN, name, nonce, info.term, node=actor.node)
                op = Op("read", nonce, began, self.world.engine.now, info.term)
                self.operations.setdefault(name, []).append(op)
            self.world.was_read(actor, info)
        else:
            self.counts[f"read as {info.state}"] += 1

    def watched(self, actor: Actor, transition: wire.Transition) -> None:
        """Check that a watch reports missed terms instead of skipping them silently."""
        self.counts[f"watched: {transition.kind}"] += 1
        before, term = actor.watched_terms.get(transition.name, 0), transition.term
        is_gap = term > before + 1
        if is_gap and any(term == one.floor + 1 for one in self.world.roster.configurations):
            # The jump to the floor is a gap only if somebody held in between.
            is_gap = any(before < chosen < term for chosen, _ in self._key(LEASE + transition.name).chosen)
        has_missed = is_gap or (term > before and transition.holder is None)
        if before and has_missed and transition.kind not in ("resync", "state"):
            self.violated(f"honesty: {actor.name} watches {transition.name}: {transition.kind} {term} after {before}")
        actor.watched_terms[transition.name] = term

    def write(self, lease: str, nonce: str, term: int) -> None:
        """Apply a write to a fenced resource, which rejects tokens below the highest that it has seen."""
        highest, writer = self._fence.get(lease, (0, ""))
        if term < highest:
            self.counts["an old token was fenced off"] += 1
            return
        if term == highest and writer != nonce:
            self.violated(f"tokens: {lease} gets writes from {writer[:8]} and {nonce[:8]} under term {term}")
        self._fence[lease] = (term, nonce)
        self._event(Kind.WRITE, lease, nonce, term)

    def held(self) -> set[tuple[str, str]]:
        """Return (lease, nonce) for every client that currently believes that it holds a lease."""
        return {
            (name, nonce)
            for name, believing in self._believing.items()
            for nonce, (actor, campaign) in believing.items()
            if not actor.process.is_dead and self.believes(actor, campaign)
        }

    def is_held_with_another(self, name: str, duration_ms: int | None) -> bool:
        """Return whether a client believes that it holds this lease with a duration other than ``duration_ms``."""
        return any(
            self.believes(actor, campaign) and campaign.duration_ms != duration_ms
            for actor, campaign in self._believing.get(name, {}).values()
        )

    def last_term(self, name: str) -> tuple[int, int | None, str]:
        """Return the term, duration and nonce of the last grant that a client used. The term is 0 if there is none."""
        return self._terms.get(name, (0, 0, ""))

    def is_believed(self, name: str, nonce: str) -> bool:
        """Return whether the client with this nonce currently believes that it holds the lease."""
        actor, campaign = self._believing.get(name, {}).get(nonce, (None, None))
        return actor is not None and campaign is not None and self.believes(actor, campaign)

    def believes_until(self, name: str, nonce: str) -> float:
        """Return the simulated time at which this holder's lease will expire, or 0 if it is no longer held."""
        return self._until(*self._believing[name][nonce]) if self.is_believed(name, nonce) else 0.0

    def believes(self, actor: Actor, campaign: Campaign) -> bool:
        """Return whether the client currently believes that it holds the lease."""
        return campaign.phase is Phase.HELD and campaign.remaining_ms(actor.clock()) > 0
