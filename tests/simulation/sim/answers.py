"""Follows each call of a client from its start to its answer, and has both the answer and the effect judged.

``verdicts.py`` compares answers with ``truth.py``, and ``ledger.py`` compares errors with effects.
"""

from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.requests import Request
from leaderlease.errors import LeaderLeaseError, LeaseRefused, NotHolder, OutcomeUnknown
from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.paxos.lease import Value
from leaderlease.paxos.register import lease_name
from leaderlease.wire import session as wire
from simulation.sim import verdicts
from simulation.sim.ledger import Ledger, Write
from simulation.sim.orders import Orders
from simulation.sim.truth import Moment, Truth, grant_of
from simulation.sim.verdicts import Grant, Span

if TYPE_CHECKING:
    from simulation.sim.actor import Actor
    from simulation.sim.world import World

RELEASED_BY_ANOTHER = "it was released"
"""Why a node says that a holder has lost its lease after a release by nonce."""


class Ended(NamedTuple):
    """The effect of a release or revocation."""

    grant: Grant


class AskedToStepDown(NamedTuple):
    """The effect of a request to step down."""

    term: int


class Declared(NamedTuple):
    """The effect of a declaration or withdrawal."""

    generation: int
    spec: wire.Spec | None


class Call(NamedTuple):
    """A request without an answer. ``message`` is as the caller gave it, and ``is_own`` marks a holder's release."""

    actor: Actor
    message: Any
    began: Moment
    write: Write | None
    is_own: bool


class Answers:
    """Judges the calls of one run."""

    def __init__(self, world: World) -> None:
        self._world, self._counts = world, world.counts
        self.truth = Truth(world)
        self.orders = Orders(world)
        self._ledger = Ledger(lambda text: world.referee.violated(text))
        self._calls: dict[Request, Call] = {}
        self._tries: dict[Campaign, Moment] = {}
        self._granted: set[Grant] = set()
        self._declared: set[tuple[str, Declared]] = set()
        self._preferring: set[str] = set()
        """The leases that were ever declared with a preference. Nodes ask their holders to step down."""

    # --- requests --------------------------------------------------------------------------------------------

    def asked(self, actor: Actor, request: Request, *, is_own: bool = False) -> None:
        """Record the start of a call."""
        message = request.next or request.message
        name = message.prefix if type(message) is wire.SpecsRequest else getattr(message, "name", "")
        if not name:
            return
        causes = _effect_of(request)
        write = self._ledger.asked(name, f"{actor.name} sent {message}", causes) if causes else None
        if type(message) is wire.DeclareRequest and message.spec is not None and message.spec.preference != "None":
            self._preferring.add(name)
        self._calls[request] = Call(actor, message, self.truth.now(name), write, is_own)

    def answered(self, request: Request, answer: Any, error: LeaderLeaseError | None) -> None:
        """Judge the end of a call."""
        call = self._calls.pop(request, None)
        if call is None:
            return
        kind = type(call.message).__name__
        self._counts[f"judged: {kind}, {error.code if error else 'answered'}"] += 1
        why = self._of_error(call, request, error) if error else self._of_answer(call, answer)
        if why:
            self._wrong(f"{call.actor.name} sent {call.message}, and got {error or answer!r}", call.began, why)
        if call.write is not None and error is not None and _says_not_done(call, request, error):
            self._ledger.failed(call.write, repr(error))

    def _of_answer(self, call: Call, answer: Any) -> str:
        name = call.began.name
        match call.message:
            case wire.VerifyRequest(term=term):
                span = self.truth.since(call.began)
                self._counts["the term of a holder was verified"] += span.held is not None and span.held.term == term
                return verdicts.of_verification(span, term, is_current=answer.is_current)
            case wire.GetRequest():
                return verdicts.of_read(self.truth.since(call.began), answer.items[0] if answer.items else None)
            case wire.RevokeRequest(term=term):
                return verdicts.of_not_held(self.truth.since(call.began), term=term)
            case wire.ReleaseRequest(nonce=nonce):
                return self._of_release(self.truth.since(call.began), nonce, is_holder=call.message.is_holder)
            case wire.DeclareRequest(spec=spec):
                return self._of_declared(name, Declared(answer.term, spec))
            case wire.SpecsRequest(is_exact=True):
                found = Declared(answer.generations[0], dict(answer.items).get(name))
                why = verdicts.of_generation(*self._generations(call.began), found.generation)
                return why or (self._of_declared(name, found) if found.generation else "")
        return ""

    def _of_error(self, call: Call, request: Request, error: LeaderLeaseError) -> str:
        match call.message, error:
            case wire.StepDownRequest(term=term) | wire.RevokeRequest(term=term), NotHolder():
                return verdicts.of_not_held(self.truth.since(call.began), term=term)
            case wire.ReleaseRequest(nonce=nonce), NotHolder():
                return verdicts.of_not_held(self.truth.since(call.began), nonce=nonce)
            case wire.RevokeRequest(term=term), LeaseRefused():
                return verdicts.of_refused_revocation(self.truth.since(call.began), term)
            case wire.DeclareRequest(), LeaseRefused():
                after = getattr(request.message, "after", None)
                return verdicts.of_refused_declaration(*self._generations(call.began), after)
        return ""

    def _of_release(self, span: Span, nonce: str, *, is_holder: bool) -> str:
        held = span.held
        if is_holder or held is None or held.is_permanent:
            return verdicts.of_not_held(span, nonce=nonce)
        if held.nonce == nonce:
            self.orders.confirmed(nonce)
        return ""

    def _of_declared(self, name: str, declared: Declared) -> str:
        return "" if (name, declared) in self._declared else "that was never chosen"

    def _generations(self, began: Moment) -> tuple[int, int]:
        """Return the first and the last generation of a call. A new era begins again with none."""
        era_began_ms, last = self._world.referee.era_began_ms, self.truth.now(began.name).generation
        if began.at_ms > era_began_ms:
            return began.generation, last
        return 0, max((one.generation for name, one in self._declared if name == began.name), default=0) + 1

    def _wrong(self, text: str, began: Moment, why: str) -> None:
        self._world.referee.violated(f"answer: {text}, but since the call began at {began.at_ms:.3f}, {why}")

    # --- campaigns -------------------------------------------------------------------------------------------

    def wanted(self, campaign: Campaign) -> None:
        """Record the start of a campaign."""
        if not campaign.is_waiting:
            self._tries[campaign] = self.truth.now(campaign.name)

    def rejected(self, actor: Actor, campaign: Campaign, denied: wire.Denied | None) -> None:
        """Judge a denial."""
        began = self._tries.pop(campaign, None)
        if began is not None and denied is not None:
            self._counts["judged: a denial"] += 1
            if why := verdicts.of_denial(self.truth.since(began), campaign.holder.nonce, denied):
                self._wrong(f"{actor.name} got {denied}", began, why)

    def won(self, campaign: Campaign) -> None:
        """Record that a client knows of its grant."""
        self._tries.pop(campaign, None)
        self._granted.add(_grant(campaign))

    def renewed(self, actor: Actor, campaign: Campaign) -> None:
        """Check that no renewal begins after another client was told that the lease is no longer renewed (S7)."""
        if self.orders.forbid(campaign):
            self._world.referee.violated(
                f"effect: {actor.name} renews {_grant(campaign)} of {campaign.name} after its release was confirmed"
            )

    # --- effects ---------------------------------------------------------------------------------------------

    def lapsed(self, campaign: Campaign) -> None:
        """Record that a holder has lost its lease."""
        if campaign.reason == RELEASED_BY_ANOTHER:
            grant = _grant(campaign)
            self._ledger.happened(campaign.name, Ended(grant), f"{grant} of {campaign.name} is no longer renewed")

    def asked_to_step_down(self, campaign: Campaign) -> None:
        """Record that a request to step down has reached a holder."""
        if campaign.name not in self._preferring:
            text = f"the holder of term {campaign.term} of {campaign.name} is asked to step down"
            self._ledger.happened(campaign.name, AskedToStepDown(campaign.term), text)

    def chosen(self, key: str, before: Value | None, value: Value) -> None:
        """Record that ``value`` has replaced ``before`` as the chosen value of a register."""
        if key.startswith(SPEC):
            name = key[len(SPEC) :]
            declared = Declared(value.term, msgspec.msgpack.decode(value.body, type=wire.Spec) if value.body else None)
            self._declared.add((name, declared))
            self._ledger.happened(name, declared, f"generation {value.term} of {name} is chosen")
        elif before is not None and before.is_permanent and (grant := grant_of(before)) in self._granted:
            # Whatever becomes of its holder, a permanent lock stays held until somebody ends it.
            name = lease_name(key)
            self._ledger.happened(name, Ended(grant), f"the permanent lock {name}, {grant}, ends", needs_write=True)


def _grant(campaign: Campaign) -> Grant:
    return Grant(campaign.term, campaign.holder.nonce, campaign.duration_ms is None)


def _effect_of(request: Request) -> Callable[[Hashable], bool] | None:
    """Return a function that recognizes the effect of a request, or None if the request only reads."""
    match request.next or request.message:
        case wire.ReleaseRequest(nonce=nonce):
            return lambda effect: type(effect) is Ended and effect.grant.nonce == nonce
        case wire.RevokeRequest(term=term):
            return lambda effect: type(effect) is Ended and effect.grant.term == term and effect.grant.is_permanent
        case wire.StepDownRequest(term=term):
            return lambda effect: type(effect) is AskedToStepDown and term in (0, effect.term)
        case wire.DeclareRequest(spec=spec):
            # The client may have to read the generation first, and sends no write until then.
            return lambda effect: request.next is None and effect == Declared(request.message.after + 1, spec)
    return None


def _says_not_done(call: Call, request: Request, error: LeaderLeaseError) -> bool:
    """Return whether the SDK passes this error to its caller, who then assumes that nothing has changed."""
    if call.is_own:
        is_permanent = call.began.held is not None and call.began.held.is_permanent
        return is_permanent and not isinstance(error, OutcomeUnknown | NotHolder)
    if isinstance(error, NotHolder):
        # A repeat that finds its term ended succeeds, or has an unknown outcome (S17).
        return not request.may_have_acted
    return not isinstance(error, OutcomeUnknown)
