"""Client sessions: checks each request, and passes it to the part of the node that answers it.

Rule 1: a request gets exactly one answer: the result, ``Denied``, or ``Failed`` with a code and a sentence.
Rule 2: invalid input is refused before it costs a ballot. The text names the field, the value and what is allowed.
Rule 3: the open requests of one session are bounded. More are refused, never queued.
Rule 4: requests are denied by default. One table gives each kind its handler and its permission.
"""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from leaderlease.errors import ConfigError, RemoteProtocolError
from leaderlease.node.engine.core.background import STEP_ITEMS
from leaderlease.node.engine.core.chosen import Watch
from leaderlease.node.engine.core.client_session import LEASE, Outbox, Session
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.node.engine.core.relayed import SENTENCE_CHARS_MAX, plain_holder, plain_name
from leaderlease.node.engine.grants.carried_values import CARRIED_NONCE
from leaderlease.node.engine.grants.declarations import AUTOMATIC, Declarations, check_spec
from leaderlease.node.engine.grants.leases import Leases
from leaderlease.node.engine.grants.locks import Locks
from leaderlease.node.engine.grants.preferences import Preferences
from leaderlease.node.engine.grants.readiness import Readiness
from leaderlease.node.engine.grants.releases import Releases
from leaderlease.node.engine.grants.renewals import Renewals
from leaderlease.node.engine.grants.transfers import Transfers
from leaderlease.node.engine.lease.events import Asked, Cancelled, Dropped, Redeclared
from leaderlease.node.engine.lease.state import Candidate, ForCandidate
from leaderlease.node.engine.lease.turn import key_of
from leaderlease.node.engine.requests import permissions
from leaderlease.node.engine.requests.auth import (
    ADMIN,
    KEYS_KEY,
    Principal,
    admission_refusal,
    encode_keys,
    with_previous_issuers,
)
from leaderlease.node.engine.requests.status import node_status
from leaderlease.parsing.names import parse_identity, parse_name
from leaderlease.parsing.values import plain_line
from leaderlease.paxos.lease import (
    DURATION_DEFAULT_MS,
    NONCE_HEX,
    PREFERENCES,
    PRIORITY_MAX,
    Holder,
    Value,
    check_value,
)
from leaderlease.paxos.messages import CandidateInfo
from leaderlease.wire.reasons import DISK_STALLED, NOT_DECLARED
from leaderlease.wire.session import (
    CANDIDATES_SHOWN,
    AcquireRequest,
    CancelRequest,
    ConfirmLocksRequest,
    DeclaredSpecs,
    DeclareRequest,
    Done,
    Failed,
    GetRequest,
    KeepAlive,
    KeysRequest,
    LeaseInfo,
    ListRequest,
    NodeStatus,
    ReleaseRequest,
    ResumeRequest,
    RevokeRequest,
    Spec,
    SpecsRequest,
    StatusRequest,
    StepDownRequest,
    Transition,
    UnwatchRequest,
    Verified,
    VerifyRequest,
    WatchRequest,
)
from leaderlease.wire.session import Leases as LeasesAnswer
from leaderlease.wire.session.members import MembersRequest

WAITS_MAX: Final = 20_000
"""Maximum number of pending acquire requests per session."""
LEASES_MAX: Final = 50_000
"""Maximum number of leases per session."""
WATCHES_MAX: Final = 64
"""Maximum number of watches per session."""
PAGE_MAX: Final = 1_000
"""Maximum number of leases on one page of a list."""
OPEN_MAX: Final = 512
"""Open reads and ballots above which a flood of requests waits."""
VERIFY_READS_MAX: Final = 3
"""Reads for one verification while a lease is in transition."""
VERIFY_PAUSE_MS: Final = 20
"""Pause between two such reads."""


class Route(NamedTuple):
    """Who answers one kind of request, and which pods may send it."""

    handler: Callable[[Session, Any], None]
    permission: permissions.Permission


class Sessions:
    """Every client of this node."""

    def __init__(
        self,
        driver: Driver,
        reads: Reads,
        leases: Leases,
        renewals: Renewals,
        declarations: Declarations,
        locks: Locks,
        readiness: Readiness,
        preferences: Preferences,
        releases: Releases,
        transfers: Transfers,
        on_members: Callable[[Session, MembersRequest], None],
        name: str,
        version: str,
    ) -> None:
        self.driver = driver
        self.reads = reads
        self.leases = leases
        self.renewals = renewals
        self.declarations = declarations
        self.locks = locks
        self.readiness = readiness
        self.preferences = preferences
        self.releases = releases
        self.transfers = transfers
        self.name = name
        self.version = version
        self.open_sessions: dict[Session, Callable[[], bool]] = {}
        """Each with its ``is_congested``."""
        self.count_learners: Callable[[], int] = lambda: 0
        self._last_session = 0
        self.routes: dict[type, Route] = {
            KeepAlive: Route(self._on_keepalive, permissions.own_session),
            AcquireRequest: Route(self._on_acquire, permissions.own_pod),
            ResumeRequest: Route(renewals.resume, permissions.own_leases),
            CancelRequest: Route(self._on_cancel, permissions.own_session),
            ReleaseRequest: Route(self._on_release, permissions.own_release),
            StepDownRequest: Route(self._on_step_down, permissions.own_lease),
            RevokeRequest: Route(self._on_revoke, permissions.administrators),
            GetRequest: Route(self._on_get, permissions.own_lease),
            ListRequest: Route(self._on_list, permissions.own_prefix),
            WatchRequest: Route(self._on_watch, permissions.own_prefix),
            UnwatchRequest: Route(self._on_unwatch, permissions.own_session),
            VerifyRequest: Route(self._on_verify, permissions.own_lease),
            DeclareRequest: Route(self._on_declare, permissions.administrators),
            ConfirmLocksRequest: Route(self._on_confirm_locks, permissions.administrators),
            KeysRequest: Route(self._on_keys, permissions.administrators),
            SpecsRequest: Route(self._on_specs, permissions.administrators),
            StatusRequest: Route(self._on_status, permissions.status_without_report),
            MembersRequest: Route(on_members, permissions.administrators),
        }
        """Every kind of request that a node answers (rule 4)."""

    def open(
        self,
        outbox: Outbox,
        name: str,
        principal: Principal = ADMIN,
        *,
        level: int = 0,
        is_congested: Callable[[], bool] = lambda: False,
    ) -> Session:
        """Begin a session.

        Args:
            name: For display.
            level: That of the client's hello.
            is_congested: Returns whether the client is behind with reading.
        """
        name = plain_name(name)
        self._last_session += 1
        boot = (self.driver.member, self.driver.proposer.incarnation)
        session = Session(self._last_session, boot, outbox, name, principal, self.driver.ports.now_ms(), level=level)
        self.open_sessions[session] = is_congested
        self.leases.sessions[session.number] = session
        return session

    def is_busy(self) -> bool:
        """Return whether so many reads and ballots are open that further ones would only time out."""
        return len(self.reads) + len(self.driver.attempts) >= OPEN_MAX

    def status(self) -> NodeStatus:
        """Describe this node and how it sees its peers."""
        counts = (len(self.open_sessions), len(self.readiness.unready), self.count_learners())
        status = node_status(self.driver, self.name, self.version, *counts)
        status = msgspec.structs.replace(status, longest_grant_ms=self.declarations.longest_grant_ms)
        carried = len(self.declarations.carried)
        return msgspec.structs.replace(status, locks_wait=self.locks.are_waiting, carried=carried)

    def close(self, session: Session) -> None:
        """Handle a closed connection: its leases stay until they expire, and its watches end."""
        self.open_sessions.pop(session, None)
        for watch in session.watches.values():
            self.driver.learner.unsubscribe(watch)
        self.leases.close(session)

    def receive(self, session: Session, message: Any) -> None:
        """Handle one message of a client.

        Raises:
            RemoteProtocolError: Clients do not send this message.
        """
        route = self.routes.get(type(message))
        if route is None:
            raise RemoteProtocolError(f"unexpected message {type(message).__name__}")
        if not session.principal.is_admin and (text := route.permission(session.principal, message)):
            self.driver.stats.requests_refused[type(message).__name__] += 1
            session.push(Failed(message.request, "refused", text[:SENTENCE_CHARS_MAX]))
            return
        try:
            route.handler(session, message)
        except ConfigError as error:
            session.push(Failed(message.request, "invalid", str(error)[:SENTENCE_CHARS_MAX]))

    # --- leases ----------------------------------------------------------------------------------------------

    def _on_keepalive(self, session: Session, message: KeepAlive) -> None:
        self._hear(session, message.seq)
        session.can_be_asked = message.wants_list is not None
        if message.dropped:
            keys = {tenure.nonce: key for key, tenure in session.tenures.items()}
            for nonce in message.dropped:
                if nonce in keys:
                    self.leases.take(keys[nonce], Dropped(session.number, nonce))
        if session.waits and not self.driver.is_quorum_connected():
            session.send_away(self.driver.ports.now_ms())
        elif not session.tenures and self.driver.is_disk_stalled():
            session.send_away(self.driver.ports.now_ms(), DISK_STALLED)
        self.renewals.keepalive(session, message.seq, wants_list=bool(message.wants_list))

    def _hear(self, session: Session, seq: int) -> None:
        session.last_seq = max(session.last_seq, seq)
        session.heard_ms = self.driver.ports.now_ms()
        if session.asked:
            self.leases.spoke(session)

    def _on_acquire(self, session: Session, message: AcquireRequest) -> None:
        self._hear(session, message.seq)
        parse_name(message.name)
        holder = message.holder
        if len(holder.nonce) != NONCE_HEX or not 0 < len(holder.name) <= 253 or len(holder.pod_uid) > 64:
            raise ConfigError(f"identity {holder.name!r}: must have a name of 1 to 253 characters and a nonce")
        if holder.nonce == CARRIED_NONCE:
            raise ConfigError(f"nonce: {holder.nonce} marks the locks of an earlier era, which nobody can continue")
        if not (holder.name.isprintable() and holder.pod_uid.isprintable()):
            message = msgspec.structs.replace(message, holder=plain_holder(holder))
            parse_identity(message.holder.name)
        if abs(message.priority) > PRIORITY_MAX:
            raise ConfigError(f"priority: {message.priority} must be from -{PRIORITY_MAX} to {PRIORITY_MAX}")
        if message.duration_ms != 0:
            check_value(Value(1, None, message.duration_ms))
        if len(session.waits) >= WAITS_MAX or len(session.tenures) >= LEASES_MAX:
            raise ConfigError(
                f"{message.name}: a session can hold {LEASES_MAX} leases and wait for {WAITS_MAX}; open another one"
            )
        if message.request in session.waits:
            raise ConfigError(f"request {message.request} is already open")
        # From here on, the client can cancel the request, even during the lookup of the declaration.
        session.waits[message.request] = LEASE + message.name
        if message.term:
            # A current holder continues regardless of the declaration, or learns that its term has ended.
            self._enter(session, message, self.declarations.declared.get(message.name, AUTOMATIC))
            return
        self.declarations.look_up(message.name, lambda spec, text: self._admit(session, message, spec, text))

    def _admit(self, session: Session, message: AcquireRequest, spec: Spec | None, text: str) -> None:
        why_not = _refusal(session.principal, message.name, message.holder, spec)
        if text:
            self._without_quorum(session, message, text)
            return
        if spec is not None and not why_not:
            self._enter(session, message, spec)
            return

        # A refusal is final for the client, and this node's copies may be stale. Read the declaration from a majority,
        # and also the lease, because a holder continues regardless of the declaration.
        def on_read(reading: Reading) -> None:
            spec = self.declarations.declared.get(message.name) or (
                AUTOMATIC if self.declarations.is_automatic else None
            )
            if reading.value is not None and reading.value.nonce == message.holder.nonce:
                self._enter(session, message, spec or AUTOMATIC)
            elif reading.state is ReadState.UNAVAILABLE:
                self._without_quorum(session, message, self.driver.quorum.missing(reading.answered))
            elif why_not := _refusal(session.principal, message.name, message.holder, spec):
                self._refuse(session, message, "refused", why_not)
            else:
                self._enter(session, message, spec or AUTOMATIC)

        self.declarations.look_up(message.name, lambda *_: self.read_lease(message.name, on_read), is_sure=True)

    def _refuse(self, session: Session, message: AcquireRequest, code: str, text: str) -> None:
        if session.waits.pop(message.request, ""):
            session.push(Failed(message.request, code, text))

    def _without_quorum(self, session: Session, message: AcquireRequest, text: str) -> None:
        self._refuse(session, message, "quorum", text)
        if message.is_waiting:
            session.send_away(self.driver.ports.now_ms())

    def _enter(self, session: Session, message: AcquireRequest, spec: Spec) -> None:
        if message.request not in session.waits:
            return
        is_declared = message.name in self.declarations.declared
        duration_ms = message.duration_ms
        if is_declared or duration_ms == 0:
            duration_ms = spec.duration_ms if is_declared else DURATION_DEFAULT_MS
        who = Candidate(
            session.number,
            message.request,
            message.holder,
            message.is_waiting,
            duration_ms,
            spec.lock_delay_ms,
            message.term,
            CandidateInfo(message.holder.name, message.priority, message.since_ms),
            spec.renew_deadline_ms,
            spec.retry_period_ms,
            says_unready=message.is_unready,
        )
        who = self.locks.marked(who)
        if who.is_barred and not (who.is_waiting or who.held_term):
            self.locks.look_up(lambda missing: self._admit_lock(session, message, missing))
            return
        self.locks.explain(LEASE + message.name, who)
        learner = self.driver.learner
        is_known = learner.has_heard_of(message.name, message.holder)
        has_released = learner.has_released(message.name, message.holder)
        self.leases.take(LEASE + message.name, Asked(self.readiness.marked(who), is_known, has_released))

    def _admit_lock(self, session: Session, message: AcquireRequest, missing: str) -> None:
        """Answer a request for a permanent lock, now that a majority has said whether the era is confirmed (F8)."""
        if missing:
            self._without_quorum(session, message, missing)
        elif self.locks.may_be_granted:
            # The declaration may have changed during the read.
            self.declarations.look_up(message.name, lambda spec, text: self._admit(session, message, spec, text))
        else:
            self._refuse(session, message, "refused", self.locks.refusal(message.name))

    def admit_again(self, name: str) -> None:
        """Check the candidates of a lease against its changed declaration, and update or refuse each one."""
        lease, spec = self.leases.states.get(LEASE + name), self.declarations.declared.get(name)
        if lease is None or (spec is None and self.declarations.is_automatic):
            return
        waiting = {key_of(who): who for who in lease.queue}
        if isinstance(lease.attempt, ForCandidate):
            waiting.setdefault(key_of(lease.attempt.candidate), lease.attempt.candidate)
        # Refusals and bars hold at once, so that no lease is granted against the declaration.
        is_barred = spec is not None and spec.duration_ms is None and not self.locks.may_be_granted
        admitted, refused = [], []
        for who in waiting.values():
            session = self.leases.sessions.get(who.session)
            # S4: a candidate that names a term can only continue it, and this member may have missed its grant.
            if session is None or who.held_term or self._is_held_by(name, who.holder):
                continue
            if why_not := _refusal(session.principal, name, who.holder, spec):
                refused.append((who, why_not))
            elif is_barred and not who.is_waiting:
                refused.append((who, self.locks.refusal(name)))
            else:
                admitted.append(who)
        is_small = is_barred or len(admitted) <= STEP_ITEMS
        changed = self._redeclared(name, admitted if is_small else admitted[:STEP_ITEMS])
        self.leases.take(LEASE + name, Redeclared(changed, tuple(refused)))
        if not is_small:
            later = {key_of(who) for who in admitted[STEP_ITEMS:]}
            self.driver.background.run(self.leases.update(LEASE + name, later, partial(self._redeclared, name)))
        if lease.tenure is not None:
            self.preferences.look_for_better(LEASE + name)

    def _redeclared(self, name: str, candidates: list[Candidate]) -> tuple[Candidate, ...]:
        """Return these candidates with the times of the present declaration."""
        spec = self.declarations.declared.get(name)
        if spec is None:
            return ()
        changed = []
        for who in candidates:
            redeclared = msgspec.structs.replace(
                who,
                duration_ms=spec.duration_ms,
                lock_delay_ms=spec.lock_delay_ms,
                renew_deadline_ms=spec.renew_deadline_ms,
                retry_period_ms=spec.retry_period_ms,
                is_silent=False,
            )
            redeclared = self.locks.marked(redeclared)
            self.locks.explain(LEASE + name, redeclared)
            changed.append(self.readiness.marked(redeclared))
        return tuple(changed)

    def _is_held_by(self, name: str, holder: Holder) -> bool:
        register = self.driver.acceptor.registers.get(LEASE + name)
        value = register.value if register is not None else None
        return value is not None and value.nonce == holder.nonce

    def _on_cancel(self, session: Session, message: CancelRequest) -> None:
        key = session.waits.pop(message.request, None)
        if key is None and message.is_final:
            key = session.granted.get(message.request)
        if key is not None:
            self.leases.take(key, Cancelled(session.number, message.request, message.is_final))

    def _on_release(self, session: Session, message: ReleaseRequest) -> None:
        parse_name(message.name)
        on_end = _answer(session, message.request)
        successor = plain_name(message.successor)
        self.releases.release(session, message.name, message.nonce, successor, message.is_holder, on_end)

    def _on_revoke(self, session: Session, message: RevokeRequest) -> None:
        parse_name(message.name)
        self.releases.revoke(message.name, message.term, _answer(session, message.request))

    def _on_step_down(self, session: Session, message: StepDownRequest) -> None:
        parse_name(message.name)
        on_end = _answer(session, message.request)
        self.transfers.ask(message.name, plain_name(message.successor), on_end, message.term)

    # --- reading ---------------------------------------------------------------------------------------------

    def _on_get(self, session: Session, message: GetRequest) -> None:
        parse_name(message.name)

        def on_read(reading: Reading) -> None:
            if reading.state is ReadState.UNAVAILABLE:
                text = self.driver.quorum.missing(reading.answered)
                session.push(Failed(message.request, "quorum", text))
                return
            info = self.info_from(message.name, reading)
            session.push(LeasesAnswer(message.request, () if info is None else (_shown(session, info),)))

        self.reads.read_vacancy(LEASE + message.name, on_read)

    def read_lease(self, name: str, on_read: Callable[[Reading], object]) -> None:
        """Read one lease from a majority."""
        self.reads.read(LEASE + name, on_read)

    def info_from(self, name: str, reading: Reading) -> LeaseInfo | None:
        """Describe a lease from the answers of a majority; None if nobody has ever held it."""
        value = reading.value
        if value is None:
            return None
        state = "vacant" if reading.is_vacant else "held"
        if reading.state is ReadState.IN_TRANSITION and not reading.is_vacant:
            state = "in transition"
        return self._info(name, state, value, reading.remaining_ms)

    def _info(self, name: str, state: str, value: Value, remaining_ms: int | None) -> LeaseInfo:
        lease = self.leases.states.get(LEASE + name)
        shown = tuple(islice(lease.queue, CANDIDATES_SHOWN)) if lease is not None and lease.queue else ()
        candidates = tuple(who.holder.name for who in shown)
        unready = tuple(who.holder.name for who in shown if who.info.is_unready)
        holder = plain_holder(value.holder) if value.holder is not None and state != "vacant" else None
        preference = self.preferences.of(name) or PREFERENCES[0]
        told = (value.duration_ms, remaining_ms, value.acquired_at_ms, candidates, preference, unready)
        return LeaseInfo(name, state, holder, value.term, *told)

    def local_view(self, prefix: str = "", after: str = "", limit: int = 0) -> "list[LeaseInfo]":
        """Return the leases after ``after`` that this node's own acceptor knows, by name; limit 0 returns all."""
        registers = self.driver.acceptor.registers
        now_ms = self.driver.ports.now_ms()
        first = LEASE + prefix
        found: list[LeaseInfo] = []
        for key in self.driver.acceptor.keys_after(LEASE + after, first):
            # Keys with the same prefix are adjacent.
            if not key.startswith(first) or (limit and len(found) == limit):
                break
            register = registers[key]
            if register.value is not None:
                state = "held" if register.is_live(now_ms) else "vacant"
                found.append(self._info(key[len(LEASE) :], state, register.value, register.remaining_ms(now_ms)))
        return found

    def _on_list(self, session: Session, message: ListRequest) -> None:
        limit = max(1, min(message.limit, PAGE_MAX))
        found = self.local_view(message.prefix, message.after, limit + 1)
        after = found[limit - 1].name if len(found) > limit else ""
        page = tuple(_shown(session, info) for info in found[:limit])
        session.push(LeasesAnswer(message.request, page, after))

    def _on_specs(self, session: Session, message: SpecsRequest) -> None:
        if message.is_exact:
            self._on_spec(session, message.request, message.prefix)
            return
        items, after = self.declarations.page(message.prefix, message.after)
        generations = tuple(self.declarations.generation(name) for name, _ in items)
        session.push(DeclaredSpecs(message.request, items, after, generations, self._carried(items)))

    def _carried(self, items: tuple[tuple[str, Spec], ...]) -> tuple[str, ...]:
        return tuple(name for name, _ in items if name in self.declarations.carried)

    def _on_spec(self, session: Session, request: int, name: str) -> None:
        parse_name(name)

        def on_spec(_: Spec | None, text: str) -> None:
            if text:
                session.push(Failed(request, "quorum", text))
                return
            spec = self.declarations.declared.get(name)
            items = ((name, spec),) if spec is not None else ()
            session.push(DeclaredSpecs(request, items, "", (self.declarations.generation(name),), self._carried(items)))

        self.declarations.look_up(name, on_spec, is_sure=True)

    def _on_watch(self, session: Session, message: WatchRequest) -> None:
        if len(session.watches) >= WATCHES_MAX:
            raise ConfigError(f"watch: a session can have at most {WATCHES_MAX}; open another one")
        if message.is_exact:
            parse_name(message.prefix)

        def push(transition: Transition) -> None:
            session.push(_shown(session, transition))

        watch = Watch(message.request, message.prefix, message.is_exact, push)
        learner = self.driver.learner
        if (replaced := session.watches.get(message.request)) is not None:
            learner.unsubscribe(replaced)
        session.watches[message.request] = watch
        learner.subscribe(watch, message.since)
        if not watch.is_exact:
            self.driver.background.run(learner.replay(watch, message.since, self.open_sessions[session]))

    def _on_unwatch(self, session: Session, message: UnwatchRequest) -> None:
        watch = session.watches.pop(message.request, None)
        if watch is not None:
            self.driver.learner.unsubscribe(watch)

    def _on_verify(self, session: Session, message: VerifyRequest) -> None:
        parse_name(message.name)
        self._verify(session, message, VERIFY_READS_MAX - 1)

    def _verify(self, session: Session, message: VerifyRequest, more: int) -> None:
        def on_read(reading: Reading) -> None:
            value = reading.value
            if reading.state is ReadState.UNAVAILABLE:
                text = self.driver.quorum.missing(reading.answered)
                session.push(Failed(message.request, "quorum", text))
            elif reading.state is ReadState.IN_TRANSITION and more and not reading.is_vacant:
                again = lambda: self._verify(session, message, more - 1)  # noqa: E731
                self.driver.ports.call_later(VERIFY_PAUSE_MS, again)
            else:
                is_held = reading.state is ReadState.CHOSEN and value is not None and value.holder is not None
                term = value.term if value is not None else 0
                is_current = is_held and not reading.is_vacant and term == message.term
                session.push(Verified(message.request, is_current, term))

        self.read_lease(message.name, on_read)

    # --- the rest --------------------------------------------------------------------------------------------

    def _on_declare(self, session: Session, message: DeclareRequest) -> None:
        parse_name(message.name)
        if message.spec is not None:
            check_spec(message.spec)
        self.declarations.declare(message.name, message.spec, _answer(session, message.request), message.after)

    def _on_confirm_locks(self, session: Session, message: ConfirmLocksRequest) -> None:
        self.locks.confirm(message.era, _answer(session, message.request))

    def _on_keys(self, session: Session, message: KeysRequest) -> None:
        body = encode_keys(message.issuer, message.audience, message.jwks)

        def on_read(reading: Reading) -> None:
            if reading.state is ReadState.UNAVAILABLE:
                session.push(Failed(message.request, "quorum", self.driver.quorum.missing(reading.answered)))
                return
            merged = with_previous_issuers(body, reading.value, self.driver.ports.wall_ms() / 1000)
            self.declarations.write(KEYS_KEY, merged, _answer(session, message.request))

        self.reads.read(KEYS_KEY, on_read)

    def _on_status(self, session: Session, message: StatusRequest) -> None:
        if message.unready is not None:
            self.readiness.report(message.unready)
        status = self.status()
        session.push(msgspec.structs.replace(status, request=message.request))


Shown = TypeVar("Shown", LeaseInfo, Transition)


def _shown(session: Session, message: Shown) -> Shown:
    holder = session.shown(message.holder)
    return message if holder is message.holder else msgspec.structs.replace(message, holder=holder)


def _answer(session: Session, request: int) -> Callable[[int, str, str], None]:
    def on_end(term: int, code: str, text: str) -> None:
        session.push(Failed(request, code, text) if code else Done(request, term))

    return on_end


def _refusal(principal: Principal, name: str, holder: Holder, spec: Spec | None) -> str:
    """Return why this candidate is not admitted; empty if it is."""
    if spec is None:
        return f"{name} {NOT_DECLARED}; declare it first: leaderlease declare {name} --duration 3s"
    if spec.mode != "Active":
        return f"{name} is {spec.mode}: the lease is not granted to a new holder"
    if spec.identities and holder.name not in spec.identities:
        identities = [plain_line(identity) for identity in spec.identities]
        if holder.name not in identities:
            return f"{name} does not admit {holder.name}: its declaration allows only {', '.join(identities)}"
    return admission_refusal(principal, name, spec)
