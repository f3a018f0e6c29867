"""Keepalives: one message of a client renews all its leases; one message to each peer renews those of all clients.

Rule 1: a renewal restarts timers and writes nothing. An item is renewed only if a majority of members, by uuid,
        acknowledged it in this attempt (R2, R6, H34).
Rule 2: a client gets one ``KeptAlive`` for each keepalive. It confirms what the round carried, by ordinal and mark,
        except for the leases in ``failed``. So a lease that this node has forgotten expires at the client.
Rule 3: a ballot in progress stops no renewal: the present ballot is renewed until the next one is chosen.
Rule 4: a refused lease gets a higher ballot, and a member that lacks a value gets it. If only a minority refuses, this
        is done for a few leases at a time: a restarted member refuses every older ballot (R5), and the loss of another
        member would make all leases wait.
Rule 5: a node without a majority sends its clients to other nodes, so that nobody loses a lease or waits because the
        nearest node was cut off.
Rule 6: any node renews any holder once on request, from its own copy of the value. That needs no disk, waits for no
        ballot, and changes nothing but timers (S11).
Rule 7: if the majority that has answered is divided, the other members may be hung. After a moment the new ballots
        begin, and the round keeps waiting beside them.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from leaderlease.errors import ConfigError
from leaderlease.node.engine.core.client_session import ANSWER_MAX_MS, LEASE, Session, answer_ms
from leaderlease.node.engine.core.driver import PER_BOOT_BITS, Driver
from leaderlease.node.engine.core.ports import Timer
from leaderlease.node.engine.grants.leases import Leases, OnCount
from leaderlease.node.engine.lease.events import Rejections, RenewalRejected
from leaderlease.node.engine.lease.state import Tenure, renew_item
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Renew, Renewed, RenewItem
from leaderlease.paxos.register import Register
from leaderlease.wire.session import RESUMED_MAX, KeptAlive, Resumed, ResumeRequest, lease_mark

RENEW_ITEMS_MAX: Final = 4_096
"""Maximum number of leases in one Renew, so that its frame stays within the size limit."""
DIVIDED_MS: Final = 100
"""How long a round waits for the last members when the others disagree, before it turns to a new ballot."""
DIVIDED_SHARE: Final = 9
"""For short leases, that wait is at most this share of the time in which a renewal is answered."""
CONFIRM_TIMEOUT_MS: Final = 500
"""After this time, the round that confirms one value counts the answers that it has."""
NEVER_PERIOD_MS: Final = 10_000
"""How often permanent locks join the renewals of their session, which detect a missed release."""
FAILED_MAX: Final = 4_096
"""Maximum number of failed leases in one answer. If more have failed, the answer renews nothing."""
REPAIRS_MAX: Final = 256
"""Values sent to a member that lacks them, for each of its answers. The next keepalive sends more."""
REACQUIRES_MAX: Final = 64
"""Leases that get a new ballot in one round because a minority refused. The next keepalive handles more."""
RESUMES_MAX: Final = 64
"""Maximum number of unanswered ``ResumeRequest`` in one session."""

Boot = tuple[str, int]
"""The member and incarnation of a ballot. All items of one Renew have the same."""


class PendingKeepAlive:
    """One keepalive of one session. It is answered when all its leases are decided, or when its time is over."""

    __slots__ = ("due_ms", "failed", "listed", "mark", "ordinal", "rounds", "seq", "session")

    def __init__(self, session: Session, seq: int, due_ms: float, listed: bytes | None) -> None:
        self.session = session
        self.seq = seq
        self.due_ms = due_ms
        self.ordinal, self.mark, self.listed = session.ordinal, session.mark, listed
        self.rounds = 1
        self.failed: list[str] = []

    def answer_ms(self) -> int:
        """Return how long it waits for the members."""
        return self.session.answer_ms()

    def lacks_majority(self, now_ms: int) -> None:
        """Record that no majority has answered one of its rounds (rule 5)."""
        self.session.send_away(now_ms)

    def finish_round(self) -> None:
        """Count one finished round, or the end of their creation. The last call answers the client."""
        self.rounds -= 1
        if self.rounds == 0:
            is_too_much = len(self.failed) > FAILED_MAX
            failed = () if is_too_much else tuple(self.failed)
            answer = KeptAlive(
                seq=self.seq,
                ordinal=0 if is_too_much else self.ordinal,
                failed=failed,
                mark=self.mark,
                listed=self.listed,
            )
            self.session.push(answer)


class PendingResume:
    """One ``ResumeRequest``. Rounds treat it like a keepalive."""

    __slots__ = ("due_ms", "failed", "has_majority", "request", "rounds", "session", "wait_ms")

    def __init__(self, session: Session, request: int, now_ms: int, wait_ms: int, failed: list[str]) -> None:
        self.session = session
        self.request = request
        self.wait_ms = wait_ms
        self.due_ms: float = now_ms + wait_ms
        self.rounds = 1
        self.failed = failed
        self.has_majority = True
        session.resumes += 1

    def answer_ms(self) -> int:
        """Return how long it waits for the members."""
        return self.wait_ms

    def lacks_majority(self, now_ms: int) -> None:
        """Record that no majority has answered one of its rounds (rule 5)."""
        self.has_majority = False

    def finish_round(self) -> None:
        """Count one finished round, or the end of their creation. The last call answers the client."""
        self.rounds -= 1
        if self.rounds == 0:
            self.session.resumes -= 1
            self.session.push(Resumed(self.request, self.has_majority, tuple(self.failed)))


Pending = PendingKeepAlive | PendingResume


class Round:
    """One Renew: its items, the keepalives that wait for it, and the answer of each member.

    Attributes:
        boot: The member and incarnation that the ballots belong to.
        asks: The unanswered keepalives, each with the range of its items.
        refused: The positions that each member did not acknowledge.
        divided_ms: How long a round without ``asks`` waits after a divided majority.
        is_divided: A majority has answered, and has not decided every item.
    """

    __slots__ = (
        "asks",
        "boot",
        "divided_ms",
        "due_ms",
        "is_counted",
        "is_divided",
        "items",
        "nacked",
        "on_count",
        "refused",
        "timer",
    )

    def __init__(self, boot: Boot) -> None:
        self.boot = boot
        self.items: list[RenewItem] = []
        self.asks: list[tuple[Pending, int, int]] = []
        self.refused: dict[str, frozenset[int]] = {}
        self.nacked: set[int] = set()
        self.on_count: OnCount | None = None
        self.is_counted = self.is_divided = False
        self.divided_ms = 0.0
        self.due_ms = 0.0
        self.timer: Timer | None = None


class Renewals:
    """All keepalives of one node, fanned out once in a tick of the event loop."""

    def __init__(self, driver: Driver, leases: Leases) -> None:
        self._driver = driver
        self._leases = leases
        self._queue: list[tuple[Session, int, bool]] = []
        self._rounds: dict[int, Round] = {}
        self._life = (driver.member, driver.proposer.incarnation)
        # R6: no answer to an earlier boot of this node can name an attempt of this one.
        self._attempt = driver.proposer.incarnation << PER_BOOT_BITS

    def keepalive(self, session: Session, seq: int, *, wants_list: bool = False) -> None:
        """Renew everything that this session holds here."""
        if not self._queue:
            self._driver.ports.call_soon(self._flush)
        self._queue.append((session, seq, wants_list))

    def resume(self, session: Session, message: ResumeRequest) -> None:
        """Renew the leases that a client names, if this member's copy shows them as held by it (rule 6).

        Raises:
            ConfigError: The request, or the number of open ones, is too large.
        """
        if len(message.leases) > RESUMED_MAX or session.resumes >= RESUMES_MAX:
            raise ConfigError(
                f"resume: a session can have at most {RESUMES_MAX} pending requests of at most {RESUMED_MAX} leases "
                "each"
            )
        driver = self._driver
        registers, now_ms = driver.acceptor.registers, driver.ports.now_ms()
        pod_uid = None if session.principal.is_admin else session.principal.pod_uid
        items: defaultdict[Boot, list[RenewItem]] = defaultdict(list)
        durations, failed = set(), []
        for name, nonce, term in message.leases:
            register = registers.get(key := LEASE + name)
            duration_ms = (
                None
                if register is None
                else _duration_held(register, nonce=nonce, term=term, pod_uid=pod_uid, now_ms=now_ms)
            )
            if register is None or duration_ms is None:
                failed.append(name)
                continue
            ballot = register.accepted
            items[ballot.member, ballot.incarnation].append(RenewItem(key, ballot.counter, register.digest))
            durations.add(duration_ms)
        ask = PendingResume(
            session=session,
            request=message.request,
            now_ms=now_ms,
            wait_ms=answer_ms(min(durations, default=0)),
            failed=failed,
        )
        if not items and not driver.is_quorum_connected():
            ask.lacks_majority(now_ms)
        rounds: list[Round] = []
        for boot, some in items.items():
            self._add(rounds, boot, some, ask)
        ask.finish_round()
        self._start_in_turn(rounds)

    def confirm(self, key: str, ballot: Ballot, value: Value, on_count: OnCount) -> None:
        """Renew one value once, under any ballot, and report the result."""
        round_ = Round((ballot.member, ballot.incarnation))
        round_.items.append(renew_item(key, ballot, value))
        round_.on_count = on_count
        round_.divided_ms = _divided_ms(answer_ms(value.duration_ms or ANSWER_MAX_MS))
        round_.due_ms = self._driver.ports.now_ms() + CONFIRM_TIMEOUT_MS
        self._start(round_)

    # --- asking --------------------------------------------------------------------------------------------------

    def _flush(self) -> None:
        queue, self._queue = self._queue, []
        now_ms = self._driver.ports.now_ms()
        rounds: list[Round] = []
        for session, seq, wants_list in queue:
            marks = (lease_mark(tenure.nonce).to_bytes(8) for tenure in session.tenures.values())
            ask = PendingKeepAlive(
                session=session,
                seq=seq,
                due_ms=now_ms + session.answer_ms(),
                listed=b"".join(marks) if wants_list else None,
            )
            self._add(rounds, self._life, session.items.values(), ask)
            if len(session.items) < len(session.tenures):
                self._add_others(rounds, session, ask, now_ms)
            ask.finish_round()
        # Start the round with the earliest deadline first.
        rounds.sort(key=lambda round_: min(ask.due_ms for ask, _, _ in round_.asks))
        self._start_in_turn(rounds)

    def _start_in_turn(self, rounds: list[Round]) -> None:
        """Start one Renew per iteration of the event loop, so that a large session does not delay the others."""
        if rounds and not self._driver.is_stopped:
            self._start(rounds[0])
            if len(rounds) > 1:
                self._driver.ports.call_soon(lambda: self._start_in_turn(rounds[1:]))

    def _add_others(self, rounds: list[Round], session: Session, ask: PendingKeepAlive, now_ms: int) -> None:
        """Add the items that need a separate Renew: ballots of other nodes, and permanent locks at longer intervals."""
        is_time = now_ms - session.never_ms >= NEVER_PERIOD_MS
        if is_time:
            session.never_ms = now_ms
        items: defaultdict[Boot, list[RenewItem]] = defaultdict(list)
        for key, tenure in session.tenures.items():
            if key not in session.items and (is_time or tenure.value.duration_ms is not None):
                items[tenure.ballot.member, tenure.ballot.incarnation].append(tenure.item)
        for boot, some in items.items():
            self._add(rounds, boot, some, ask)

    def _add(self, rounds: list[Round], boot: Boot, items: Iterable[RenewItem], ask: Pending) -> None:
        more = list(items)
        while more:
            with_room = (each for each in reversed(rounds) if each.boot == boot and len(each.items) < RENEW_ITEMS_MAX)
            round_ = next(with_room, None)
            if round_ is None:
                round_ = Round(boot)
                rounds.append(round_)
            start = len(round_.items)
            round_.items += more[: RENEW_ITEMS_MAX - start]
            del more[: RENEW_ITEMS_MAX - start]
            ask.rounds += 1
            round_.asks.append((ask, start, len(round_.items)))

    def _start(self, round_: Round) -> None:
        driver = self._driver
        self._attempt += 1
        attempt = self._attempt
        self._rounds[attempt] = round_
        self._arm(attempt, round_)
        member, incarnation = round_.boot
        renew = Renew(
            epoch=driver.epoch, attempt=attempt, member=member, incarnation=incarnation, items=tuple(round_.items)
        )
        driver.broadcast(renew)
        self.on_renewed(driver.member, driver.acceptor.renew(renew, driver.ports.now_ms()))

    def again(self) -> None:
        """Repeat every open round, because another epoch has begun and earlier answers no longer count (K7).

        A grant that awaits confirmation needs a new ballot instead. Its client does not hold the lease yet and may have
        been superseded, but the new members would still renew it (K5).
        """
        now_ms = self._driver.ports.now_ms()
        rounds, self._rounds = self._rounds, {}
        for round_ in rounds.values():
            if round_.timer is not None:
                round_.timer.cancel()
            if round_.on_count is not None:
                on_count, round_.on_count = round_.on_count, None
                on_count(False, Rejections.TOO_MANY, "")
                continue
            if round_.asks or not round_.is_counted:
                round_.refused.clear()
                round_.nacked.clear()
                round_.is_divided = False
                round_.due_ms = now_ms + CONFIRM_TIMEOUT_MS
                for ask, _, _ in round_.asks:
                    ask.due_ms = max(ask.due_ms, now_ms + ask.answer_ms())
                self._start(round_)

    def _arm(self, attempt: int, round_: Round) -> None:
        due_ms = min((ask.due_ms for ask, _, _ in round_.asks), default=round_.due_ms)
        delay_ms = max(0.0, due_ms - self._driver.ports.now_ms())
        round_.timer = self._driver.ports.call_later(delay_ms, lambda: self._expire(attempt))

    # --- counting ------------------------------------------------------------------------------------------------

    def on_renewed(self, origin: str, message: Renewed) -> None:
        """Count the answer of a member to a renewal round."""
        round_ = self._rounds.get(message.attempt)
        driver = self._driver
        if round_ is None or message.epoch or origin not in driver.quorum.members:
            return
        round_.refused[origin] = frozenset(message.nacked).union(message.unknown)
        round_.nacked.update(message.nacked)
        if message.unknown and origin != driver.member:
            self._repair(origin, round_, message.unknown)
        self._check_quorum(message.attempt, round_)

    def _check_quorum(self, attempt: int, round_: Round) -> None:
        """Answer as soon as every item is decided; the round ends when nobody is left to answer."""
        driver = self._driver
        is_over = round_.refused.keys() >= driver.connected & driver.quorum.members
        if not round_.is_counted and (is_over or self._is_decided(round_)):
            self._count(round_, len(round_.asks))
        if is_over:
            self._end(attempt, round_)
        elif round_.on_count is not None and driver.quorum.is_met(round_.refused.keys()):
            self._hurry(attempt, round_)
        elif round_.asks and not round_.is_divided and driver.quorum.is_met(round_.refused.keys()):
            round_.is_divided = True
            wait_ms = _divided_ms(min(ask.answer_ms() for ask, _, _ in round_.asks))
            driver.ports.call_later(wait_ms, lambda: self._turn_to_ballots(attempt))

    def _turn_to_ballots(self, attempt: int) -> None:
        """Start the ballots that a divided round needs if no other member answers (rule 7).

        A client that has only come to resume gets its answer now, because it must move here before it gets a ballot.
        """
        round_ = self._rounds.get(attempt)
        if round_ is None or round_.is_counted or self._driver.is_stopped:
            return
        self._reacquire(round_, [at for at in sorted(_doubtful(round_)) if not self._is_renewed(round_, at)])
        visitors = [ask for ask, _, _ in round_.asks if not ask.session.tenures and not ask.session.waits]
        for ask in visitors:
            ask.due_ms = self._driver.ports.now_ms()
        if visitors and round_.timer is not None:
            round_.timer.cancel()
            self._arm(attempt, round_)

    def _hurry(self, attempt: int, round_: Round) -> None:
        """Shorten the wait for the other members after a split majority, to leave time for a new ballot."""
        due_ms = self._driver.ports.now_ms() + round_.divided_ms
        if due_ms < round_.due_ms:
            round_.due_ms = due_ms
            if round_.timer is not None:
                round_.timer.cancel()
            self._arm(attempt, round_)

    def _is_decided(self, round_: Round) -> bool:
        quorum = self._driver.quorum
        clean = [member for member, refused in round_.refused.items() if not refused]
        if quorum.is_met(clean):
            return True
        if not quorum.is_met(round_.refused.keys()):
            return False
        return all(
            self._is_renewed(round_, position)
            or quorum.is_met([who for who, refused in round_.refused.items() if position in refused])
            for position in _doubtful(round_)
        )

    def _is_renewed(self, round_: Round, position: int) -> bool:
        return self._driver.quorum.is_met([who for who, refused in round_.refused.items() if position not in refused])

    def _expire(self, attempt: int) -> None:
        """Answer the keepalives whose time is over with the answers so far."""
        round_ = self._rounds.get(attempt)
        if round_ is None:
            return
        now_ms = self._driver.ports.now_ms()
        if self._driver.is_moving():
            # Nobody answers in this epoch; ``again`` asks in the next one.
            round_.timer = self._driver.ports.call_later(CONFIRM_TIMEOUT_MS, lambda: self._expire(attempt))
            return
        round_.asks.sort(key=lambda asked: asked[0].due_ms)
        due = sum(ask.due_ms <= now_ms for ask, _, _ in round_.asks)
        if not round_.is_counted:
            self._count(round_, due)
        if round_.asks:
            self._arm(attempt, round_)
        else:
            self._end(attempt, round_)

    def _count(self, round_: Round, asks: int) -> None:
        """Answer the first ``asks`` of the waiting keepalives. Each item counts separately."""
        driver, stats = self._driver, self._driver.stats
        is_answered = driver.quorum.is_met(round_.refused.keys())
        doubtful = _doubtful(round_)
        answered, round_.asks = round_.asks[:asks], round_.asks[asks:]
        round_.is_counted = not round_.asks
        for ask, start, end in answered:
            failed = range(start, end) if not is_answered else sorted(doubtful.intersection(range(start, end)))
            lost = [position for position in failed if not self._is_renewed(round_, position)]
            stats.renewals += end - start - len(lost)
            if lost:
                stats.renew_failures["refused" if is_answered else "quorum"] += len(lost)
                ask.failed += [round_.items[position].key[len(LEASE) :] for position in lost]
                if is_answered:
                    self._reacquire(round_, lost)
                else:
                    ask.lacks_majority(driver.ports.now_ms())
            ask.finish_round()
        if round_.on_count is not None and round_.is_counted:
            on_count, round_.on_count = round_.on_count, None
            is_renewed = self._is_renewed(round_, 0)
            stats.renewals += is_renewed
            rejections = Rejections.NONE
            if any(round_.refused.values()):
                rejections = Rejections.TOO_MANY if is_answered and not is_renewed else Rejections.SOME
            missing = driver.quorum.missing(round_.refused.keys())
            on_count(is_renewed, rejections, missing)

    def _end(self, attempt: int, round_: Round) -> None:
        del self._rounds[attempt]
        if round_.timer is not None:
            round_.timer.cancel()
        self._reacquire(round_, sorted(round_.nacked)[:REACQUIRES_MAX])

    def _reacquire(self, round_: Round, positions: Iterable[int]) -> None:
        """Start a higher ballot for a lease whose present ballot members refuse, if this node still renews it."""
        for position in positions:
            if (tenure := self._tenure_at(round_, position)) is not None:
                self._leases.take(round_.items[position].key, RenewalRejected(tenure))

    def _tenure_at(self, round_: Round, position: int) -> Tenure | None:
        """Return the lease at a position that a member named; None if its holder or ballot has changed since."""
        if position >= len(round_.items):
            return None
        item = round_.items[position]
        lease = self._leases.states.get(item.key)
        tenure = lease.tenure if lease is not None else None
        return tenure if tenure is not None and tenure.item is item else None

    def _repair(self, member: str, round_: Round, unknown: tuple[int, ...]) -> None:
        """Send the full value to a member that missed it: a late copy of its proposer's own Accept (R2)."""
        driver = self._driver
        for position in unknown[:REPAIRS_MAX]:
            if (tenure := self._tenure_at(round_, position)) is None:
                continue
            if tenure.ballot.epoch != driver.epoch:
                # K6: members reject ballots of earlier epochs, so the lease needs a new ballot.
                self._leases.take(tenure.item.key, RenewalRejected(tenure))
            else:
                accept = Accept(epoch=driver.epoch, key=tenure.item.key, ballot=tenure.ballot, value=tenure.value)
                driver.send(member, accept)

    def on_peer_change(self, member: str, is_up: bool) -> None:
        """Evaluate the open rounds again after a member has disconnected."""
        if not is_up:
            for attempt, round_ in list(self._rounds.items()):
                self._check_quorum(attempt, round_)


def _divided_ms(answer_within_ms: int) -> float:
    return min(DIVIDED_MS, answer_within_ms // DIVIDED_SHARE)


def _duration_held(register: Register, nonce: str, term: int, pod_uid: str | None, now_ms: int) -> int | None:
    """Return the duration of the lease if its timer runs for this nonce and term, and for this pod if one is given."""
    value = register.value
    if value is None or value.holder is None or not register.is_live(now_ms):
        return None
    is_its = value.holder.nonce == nonce and value.term == term and pod_uid in (None, value.holder.pod_uid)
    return value.duration_ms if is_its else None


def _doubtful(round_: Round) -> set[int]:
    """Return the positions that any member has refused."""
    return set().union(*round_.refused.values())
