"""Explores every interleaving of L21 to L23, with the operator's real steps in a model of their surroundings.

The actors are two operators, an endpoint, a program that elects at the API server, and an administrator. An operator
can be paused or killed at any step, and gets an arbitrary view at each one. Its request can fail, be repeated, or
arrive after its death.

Versions and generations are only ever compared with the current one. So the model has just ``NOW`` and ``OLD``, and
is finite without a limit on the number of rounds. Time appears as two assumptions: a Lease stays unchanged for its
duration only if its holder has stopped, and a holder that has released stops within the pause of step 4.
"""

from collections import deque
from collections.abc import Iterator
from enum import Enum, auto
from functools import cache
from typing import NamedTuple

from msgspec.structs import replace

from leaderlease.controller.seals.steps import START, STOPPING_S, State, Step, advance
from leaderlease.controller.seals.values import (
    Answer,
    CheckPolicy,
    Declared,
    EndpointState,
    LeaseRecord,
    ListPods,
    Pause,
    ReadDeclaration,
    ReadLease,
    Request,
    Rest,
    Seal,
    StepFailed,
    Unseal,
    View,
    Win,
    WriteDeclaration,
)
from leaderlease.wire.session import Spec
from leaderlease.wire.spec import closed

NAME = "shop/billing"
REPLACES = "shop/billing.example.com"
SPECS = (Spec(16_000, source="kubernetes"), Spec(16_000, source="kubernetes", mode="Paused"))
NOW, OLD = "now", "old"
CURRENT, REPLACED = 1, 0
"""The two generations."""
ROUNDS_MAX = 6
CONFLICT = StepFailed("conflict")
REFUSED = StepFailed("refused", is_refused=True)


class Omit(Enum):
    """A part of the protocol that the surroundings can leave out."""

    NOTHING = auto()
    SECOND_READ = auto()
    CLOSING_BY_ERA = auto()
    SAME_ORIGIN = auto()
    CONDITION_OF_REDECLARATION = auto()
    IN_1_WAITING_FOR_HOLDER = auto()
    IN_2_CLOSING = auto()
    IN_3_SEALING = auto()
    IN_3_CONDITION = auto()
    IN_3_NEW_VALUE = auto()
    IN_4_PAUSE = auto()
    IN_4_DRY_RUN = auto()
    IN_4_READ = auto()
    IN_5_CONDITION = auto()
    OUT_2_CLOSING = auto()
    OUT_2_EVEN_IF_CLOSED = auto()
    OUT_3_WINNING = auto()
    OUT_4_CONDITION = auto()


class Scope(NamedTuple):
    """Which events can happen, beside those of the operators, the endpoint and the program.

    Attributes:
        edits: The LeaderLease's spec changes, so there are ordinary redeclarations.
        eras: A new era restores any earlier declaration, and uses generations again.
        ghosts: The write of a killed operator arrives after its successor has started.
        meddling: An administrator removes the seal, the Lease or the policy, before step 4 has checked them.
    """

    edits: bool = False
    eras: bool = False
    ghosts: bool = False
    meddling: bool = False
    omit: Omit = Omit.NOTHING


class World(NamedTuple):
    """The API server, the quorum and the two candidates.

    Attributes:
        program: The candidate at the API server: idle, leading, or stopping after its release.
        endpoint: The candidate at the quorum: idle, checked (first read), won, or leading (second read).
    """

    exists: bool = False
    has_holder: bool = False
    is_sealed: bool = False
    is_enforced: bool = True
    spec: Spec | None = None
    is_carried: bool = False
    program: str = "idle"
    endpoint: str = "idle"

    @property
    def is_open(self) -> bool:
        """Whether the declaration is open."""
        return self.spec is not None and self.spec.replaces == REPLACES

    @property
    def api_server_can_elect(self) -> bool:
        """Whether the program leads, or could win now."""
        return self.program != "idle" or not (self.is_sealed and self.is_enforced)

    @property
    def quorum_can_elect(self) -> bool:
        """Whether the endpoint leads, or could win now."""
        return self.endpoint == "leading" or self.is_open


class Effect(NamedTuple):
    """The world after an event, and which of the things that operators remember it has made stale."""

    world: World
    ages: str = ""


def view_of(world: World, endpoints: EndpointState, wanted: Spec = SPECS[0]) -> View:
    """Return a view with these pods and this spec."""
    return View(name=NAME, replaces=REPLACES, wanted=wanted, endpoints=endpoints, has_finalizer=world.is_sealed)


def record_of(world: World, omit: Omit) -> LeaseRecord:
    """Return the Lease. If its holder has stopped, the reader has waited long enough."""
    is_quiet = world.has_holder and (world.program != "leading" or omit is Omit.IN_1_WAITING_FOR_HOLDER)
    return LeaseRecord(
        version=NOW if world.exists else "",
        holder="program" if world.has_holder else "",
        duration_s=15,
        sealed_by=NAME if world.is_sealed else None,
        quiet_s=15.0 if is_quiet else 0.0,
    )


def serve(step: Step, request: Request, world: World, omit: Omit = Omit.NOTHING) -> Iterator[tuple[Answer, Effect]]:
    """Yield the possible outcomes of a request. A request that has to wait has none."""
    same = Effect(world)
    match request:
        case ReadLease() if step is Step.IN_VERIFY_LEASE and omit in (Omit.IN_4_READ, Omit.IN_3_SEALING):
            yield LeaseRecord(version="as sealed", sealed_by=NAME), same
        case ReadLease():
            yield record_of(world, omit), same
        case ReadDeclaration():
            yield Declared(world.spec, CURRENT, NOW), same
        case CheckPolicy():
            yield world.is_enforced or (step is Step.IN_VERIFY_POLICY and omit is Omit.IN_4_DRY_RUN), same
        case ListPods():
            yield False, same
        case WriteDeclaration():
            yield from _declare(step, request, world, omit)
        case Seal(lease):
            yield _seal(lease, world, omit)
        case Unseal(lease) if world.exists and (lease.version == NOW or omit is Omit.OUT_4_CONDITION):
            yield None, Effect(world._replace(is_sealed=False), "lease")
        case Unseal():
            yield CONFLICT, same
        case Pause(seconds):
            if world.program != "stopping" or seconds < STOPPING_S or omit is Omit.IN_4_PAUSE:
                yield None, same
        case Win():
            yield world.endpoint not in ("won", "leading") or omit is Omit.OUT_3_WINNING, same
        case _:
            yield None, same


def _declare(step: Step, request: WriteDeclaration, world: World, omit: Omit) -> Iterator[tuple[Answer, Effect]]:
    spec, after = request.spec, request.after
    is_skipped = {
        Step.IN_CLOSE: omit is Omit.IN_2_CLOSING,
        Step.OUT_CLOSE: omit is Omit.OUT_2_CLOSING
        or (omit is Omit.OUT_2_EVEN_IF_CLOSED and not (after.spec and after.spec.replaces)),
    }
    is_unconditional = (step, omit) in (
        (Step.IN_OPEN, Omit.IN_5_CONDITION),
        (Step.REDECLARE, Omit.CONDITION_OF_REDECLARATION),
    )
    written = Declared(spec, CURRENT, after.origin)
    if is_skipped.get(step):
        yield after, Effect(world)
    elif after.origin == OLD and omit is not Omit.SAME_ORIGIN:
        yield CONFLICT, Effect(world)
    elif spec.replaces and world.is_carried:
        yield REFUSED, Effect(world)
    elif after.generation == CURRENT or is_unconditional or after.origin == OLD:
        yield written, Effect(world._replace(spec=spec, is_carried=False), "declaration")
    else:
        # The nodes count the equal write of another operator as success, so both get the same generation.
        yield written if spec == world.spec else REFUSED, Effect(world)


def _seal(lease: LeaseRecord, world: World, omit: Omit) -> tuple[Answer, Effect]:
    if lease.version != (NOW if world.exists else "") and omit is not Omit.IN_3_CONDITION:
        return CONFLICT, Effect(world)
    sealed = world._replace(exists=True, has_holder=False, is_sealed=True)
    if omit is Omit.IN_3_SEALING:
        return LeaseRecord(version="as sealed", sealed_by=NAME), Effect(world)
    is_unchanged = omit is Omit.IN_3_NEW_VALUE and sealed == world
    record = LeaseRecord(version="as sealed", sealed_by=NAME) if omit is Omit.IN_4_READ else record_of(sealed, omit)
    return record, Effect(sealed, "" if is_unchanged else "lease")


def others(world: World, scope: Scope) -> Iterator[tuple[str, Effect]]:
    """Yield what the program, the endpoint and a recovery can do."""
    if not (world.is_sealed and world.is_enforced):
        yield "the program writes", Effect(world._replace(exists=True, has_holder=True, program="leading"), "lease")
    if world.program == "leading" and world.exists:
        yield "the program releases", Effect(world._replace(has_holder=False, program="stopping"), "lease")
    if world.program != "idle":
        yield "the program stops", Effect(world._replace(program="idle"))
    if world.endpoint == "idle" and world.is_open:
        yield "the endpoint reads the declaration", Effect(world._replace(endpoint="checked"))
    if world.endpoint == "checked":
        yield "the endpoint wins", Effect(world._replace(endpoint="won"))
    if world.endpoint == "won" and (world.is_open or scope.omit is Omit.SECOND_READ):
        yield "the endpoint reads it again, and leads", Effect(world._replace(endpoint="leading"))
    if world.endpoint != "idle":
        yield "the endpoint gives up", Effect(world._replace(endpoint="idle"))
    if scope.eras:
        # A new era waits for the grants of the old one, so the endpoint keeps its state.
        restored = replace(SPECS[0], replaces=REPLACES)
        spec = restored if scope.omit is Omit.CLOSING_BY_ERA else closed(restored)
        yield "a new era", Effect(world._replace(spec=spec, is_carried=True), "era")
        yield "a new era without the declaration", Effect(world._replace(spec=None, is_carried=False), "era")


def meddling(world: World) -> Iterator[tuple[str, Effect]]:
    """Yield what an administrator can do without voiding the guarantee, if no operator has begun its checks."""
    if world.is_open or world.endpoint == "leading":
        return
    yield "the policy is removed", Effect(world._replace(is_enforced=False))
    if world.is_sealed:
        yield "the seal is removed", Effect(world._replace(is_sealed=False), "lease")
    if world.exists and world.program != "leading":
        yield "the Lease is deleted", Effect(world._replace(exists=False, has_holder=False, is_sealed=False), "lease")


def _aged_lease(lease: LeaseRecord, ages: str) -> LeaseRecord:
    return replace(lease, version=OLD) if ages == "lease" and lease.version == NOW else lease


def _aged_declared(declared: Declared, ages: str) -> Declared:
    if ages == "era":
        return replace(declared, generation=REPLACED, origin=OLD)
    return replace(declared, generation=REPLACED) if ages == "declaration" else declared


def aged(state: State, ages: str) -> State:
    """Return an operator's state after somebody has written the Lease or the declaration, or after a new era."""
    request = state.request
    if isinstance(request, Seal | Unseal | CheckPolicy):
        request = replace(request, lease=_aged_lease(request.lease, ages))
    elif isinstance(request, WriteDeclaration):
        request = replace(request, after=_aged_declared(request.after, ages))
    return replace(
        state,
        request=request,
        lease=state.lease and _aged_lease(state.lease, ages),
        declared=state.declared and _aged_declared(state.declared, ages),
    )


Node = tuple[int, int, int, int]
"""The numbers of two operator states, of a ghost's state (0 without a ghost), and of the world."""


class Exploration:
    """A breadth-first search. States are numbered, and their moves are cached, because Python is slow.

    Attributes:
        violation: The shortest trace after which both sides can elect. Empty if there is none.
        worlds: Every reachable world.
        steps: Every step that an operator has reached.
        size: The number of reachable states.
    """

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self._states: list[State] = [START]
        self._state_numbers = {START: 0}
        self.worlds: list[World] = [World()]
        self._world_numbers = {World(): 0}
        self._moves = cache(self._moves_of)
        self._aged = cache(lambda state, ages: self._state(aged(self._states[state], ages)) if ages else state)
        self._others = cache(lambda world: self._numbered(others(self.worlds[world], scope)))
        self._meddling = cache(lambda world: self._numbered(meddling(self.worlds[world])))
        self._haunts = cache(self._haunts_of)
        self.size = 0
        self.violation = self._search()
        self.steps = {state.step for state in self._states}

    def _state(self, state: State) -> int:
        state = START if isinstance(state.request, Rest) else replace(state, verdict=None)
        if state not in self._state_numbers:
            self._state_numbers[state] = len(self._states)
            self._states.append(state)
        return self._state_numbers[state]

    def _world(self, world: World) -> int:
        if world not in self._world_numbers:
            self._world_numbers[world] = len(self.worlds)
            self.worlds.append(world)
        return self._world_numbers[world]

    def _numbered(self, events: Iterator[tuple[str, Effect]]) -> list[tuple[str, int, str]]:
        return [(name, self._world(effect.world), effect.ages) for name, effect in events]

    def _moves_of(self, state_number: int, world_number: int) -> set[tuple[int, int, str]]:
        """Return each next state of an operator, with the next world and what has become stale."""
        state, world = self._states[state_number], self.worlds[world_number]
        outcomes = list(serve(state.step, state.request, world, self._scope.omit))
        if state.step in (Step.READ_LEASE, Step.IN_OPEN):  # after other failures, the round just ends
            outcomes.append((REFUSED, Effect(world)))
        moves = {(0, world_number, "")}  # killed
        for answer, effect in outcomes:
            before = aged(state, effect.ages)
            after = self._world(effect.world)
            moves.add((self._state(before), after, effect.ages))  # the answer is lost, and the request is repeated
            for endpoints in (EndpointState.NONE, EndpointState.RUNNING):
                for wanted in SPECS[: 1 + self._scope.edits]:
                    view = view_of(effect.world, endpoints, wanted)
                    moves.add((self._state(advance(before, answer, view)), after, effect.ages))
        return moves

    def _haunts_of(self, state_number: int) -> int:
        """Return the ghost that an operator leaves when it is killed, or 0 if its request can have no effect."""
        state = self._states[state_number]
        match state.request:
            case Seal(lease) | Unseal(lease) if lease.version != OLD:
                return self._state(State(state.step, replace(state.request, lease=LeaseRecord(version=lease.version))))
            case WriteDeclaration(spec, after) if after.generation == CURRENT:
                return self._state(State(state.step, WriteDeclaration(spec, replace(after, spec=None))))
        return 0

    def _successors(self, node: Node) -> Iterator[tuple[str, int, int, int, int, str]]:
        """Yield an event's name, an operator that is up to date, the rest of the node, and what has become stale."""
        first, second, ghost, world = node
        for mover, other in ((first, second), (second, first)):
            name = self._states[mover].step.name
            for moved, after, ages in self._moves(mover, world):
                yield name, moved, other, ghost, after, ages
            if self._scope.ghosts and (left := self._haunts(mover)):
                yield f"killed during {name}", 0, other, left, world, ""
        events = self._others(world)
        if self._scope.meddling and not any(self._has_checked(one) for one in node[:3]):
            events = events + self._meddling(world)
        if ghost:
            late = self._states[ghost]
            outcomes = serve(late.step, late.request, self.worlds[world], self._scope.omit)
            events = events + self._numbered((f"late {late.step.name}", effect) for _, effect in outcomes)
        for name, after, ages in events:
            yield name, self._aged(first, ages), second, ghost, after, ages

    def _has_checked(self, state: int) -> bool:
        return self._states[state].step in (Step.IN_VERIFY_LEASE, Step.IN_OPEN)

    def _search(self) -> list[str]:
        start = (0, 0, 0, 0)
        reached: dict[Node, tuple[Node, str]] = {start: (start, "")}
        queue = deque([start])
        while queue:
            node = queue.popleft()
            world = self.worlds[node[3]]
            if world.api_server_can_elect and world.quorum_can_elect:
                trace = []
                while node != start:
                    node, name = reached[node]
                    trace.append(name)
                return trace[::-1]
            for name, one, other, ghost, after, ages in self._successors(node):
                stale = self._aged(other, ages) if ages else other
                left = self._haunts(self._aged(ghost, ages)) if ghost and ages else ghost
                found = (one, stale, left, after) if one < stale else (stale, one, left, after)
                if found not in reached:
                    reached[found] = (node, name)
                    queue.append(found)
            self.size = len(reached)
        return []


def settle(world: World, endpoints: EndpointState) -> tuple[World, State]:
    """Run one operator alone with a correct view until it takes a long rest, and return the world and that rest.

    Raises:
        AssertionError: It is still busy after ``ROUNDS_MAX`` rounds.
    """
    for _ in range(ROUNDS_MAX):
        state = START
        while not isinstance(state.request, Rest):
            answer, effect = next(serve(state.step, state.request, world))
            world = effect.world
            state = advance(aged(state, effect.ages), answer, view_of(world, endpoints))
        if state.request.seconds:
            return world, state
    raise AssertionError(f"no rest in {world}")
