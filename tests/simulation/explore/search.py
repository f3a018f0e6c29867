"""Breadth-first search of all event orders, checking each state. The first counterexample found is the shortest.

Messages arrive in a fixed order unless a link is slow, and the number of slow links is bounded. Client actions, faults
and time steps can occur between any two messages.
"""

import gc
from collections.abc import Callable, Iterator
from typing import Any, Final

from msgspec import Struct

from simulation.explore.values import DURATION, MEMBERS, forget
from simulation.explore.world import (
    ANSWERS,
    CLIENT,
    DOWN,
    NODE,
    PAST,
    REQUESTS,
    UP,
    LateBallot,
    Past,
    Violated,
    World,
    answer_node,
    ask_member,
    begin,
    guards,
    hear_client,
    hear_node,
    is_due,
    is_stuck,
    make_forget,
    note,
    pass_time,
    release_for,
    restart,
    tell_client,
    tell_node,
    write,
)

PATIENCE: Final = 12
"""The number of time steps within which some client must acquire the lease."""
LINKS: Final = (
    *((ANSWERS + i, f"m{i % 3} answers node {i // 3}", answer_node, (i // 3, i % 3)) for i in range(6)),
    *((REQUESTS + i, f"node {i // 3} asks m{i % 3}", ask_member, (i // 3, i % 3)) for i in range(6)),
    *((UP + i, f"node {i % 2} hears client {i // 2}", hear_client, (i // 2, i % 2)) for i in range(4)),
    *((DOWN + i, f"client {i // 2} hears node {i % 2}", hear_node, (i // 2, i % 2)) for i in range(4)),
)
"""All links, fastest first, as (index, description, function, arguments)."""
WISHES: Final = {"idle": "asks", "wanted": "cancels", "held": "stops", "ending": "has ended its work"}

Move = tuple[str, dict[str, Any], Callable[..., None] | None, tuple[Any, ...]]


class Found(Struct, frozen=True):
    """The result of a search. ``problem`` is empty if all checks passed; otherwise ``events`` is the trace to it.

    ``known`` is the shortest trace to a violation that the search was told to continue after.
    """

    states: int
    depth: int
    is_complete: bool
    problem: str = ""
    events: tuple[str, ...] = ()
    known: tuple[str, ...] = ()


def _moves(world: World, faults: tuple[str, ...]) -> Iterator[Move]:
    """Yield every possible next event as (description, changes to ``Past``, function, arguments)."""
    past, is_first = world[PAST], True
    is_writing = any(member.writing is not None for member in world[:NODE])
    for place, words, function, arguments in LINKS:
        if not world[place]:
            continue
        words = f"{words} ({getattr(world[place][0], 'kind', None) or type(world[place][0]).__name__})"
        if is_first or place in past.slow:
            yield words, {"slow": past.slow - {place}} if past.slow else {}, function, arguments
        if is_first and past.delays and place not in past.slow:
            yield f"{words}, slowly", {"slow": past.slow | {place}, "delays": past.delays - 1}, None, ()
        is_first = is_first and place in past.slow
    for number in (0, 1):
        if is_first and is_due(world, number):
            yield f"node {number} looks again", {}, tell_node, (number, "look")
            is_first = False
        if is_stuck(world, number) and not is_writing:
            yield f"node {number} gets no answer", {}, tell_node, (number, "no_answer")
    yield from _wishes(world)
    if past.faults:
        yield from _faults(world, faults)
    for number, member in enumerate(world[:NODE]):
        if member.writing is not None:
            yield f"m{number} has written", {}, write, (number,)
    if past.steps:
        yield "time passes", {"steps": past.steps - 1}, pass_time, ()


def _wishes(world: World) -> Iterator[Move]:
    for number, client in enumerate(world[CLIENT:REQUESTS]):
        if client.phase in WISHES:
            yield f"client {number} {WISHES[client.phase]}", {}, tell_client, (number, WISHES[client.phase])
        if _has_to_renew(client):
            yield f"client {number} renews", {}, tell_client, (number, "renews")


def _faults(world: World, kinds: tuple[str, ...]) -> Iterator[Move]:
    fault = {"faults": world[PAST].faults - 1}
    for number, client in enumerate(world[CLIENT:REQUESTS]):
        if "connection" in kinds and client.is_connected and not world[UP + 2 * number + 1 - client.node]:
            yield f"client {number} loses its connection", fault, tell_client, (number, "loses its connection")
        if "release" in kinds and client.phase == "held":
            for node in (0, 1):
                yield f"somebody else releases client {number} at node {node}", fault, release_for, (number, node)
    if "mistake" in kinds:
        for number, node in enumerate(world[NODE:CLIENT]):
            if node.state().tenure is not None:
                yield f"node {number} forgets what it renews", fault, make_forget, (number,)
    if "restart" in kinds:
        yield from ((f"m{member} restarts", fault, restart, (member,)) for member in range(3))


def _has_to_renew(client: Any) -> bool:
    return client.phase in ("wanted", "held") and not client.has_spoken


# --- invariants ------------------------------------------------------------------------------------------------------


def check(world: World) -> None:
    """Check the invariants of one state.

    Raises:
        Violated: Two clients act as the holder, or the lease is kept for a client that released or canceled it.
    """
    phases = [client.phase for client in world[CLIENT:REQUESTS]]
    if phases == ["held", "held"]:
        raise Violated("two clients believe that they hold the lease")
    if "held" in phases and "ending" in phases:
        raise Violated("one client believes that it holds the lease while the other is still working")
    is_quiet = world[PAST].is_prompt and not any(world[REQUESTS:PAST])
    if is_quiet and not any(node.running or node.polls or node.state().pending_releases for node in world[NODE:CLIENT]):
        for number, client in enumerate(world[CLIENT:REQUESTS]):
            if client.how in ("cancelled", "released") and client.phase == "ended" and guards(world, client.nonce) > 1:
                kind = LateBallot if client.how == "released" and _is_granted_again(world, client) else Violated
                raise kind(
                    f"all messages were delivered, but the lease is still held for client {number}, which {client.how}"
                )


def _is_granted_again(world: World, client: Any) -> bool:
    """Return whether all timers for a client run under a ballot of the node that it has left."""
    ballots = (member.accepted for member in world[:NODE] if member.guards() == client.nonce)
    return all(ballot.member == MEMBERS[1 - client.node] for ballot in ballots)


class Progress:
    """Checks liveness from a given state, assuming no further faults. States that passed are cached."""

    def __init__(self) -> None:
        self._good: set[int] = set()
        self.tail: list[str] = []
        """The events of the last fault-free continuation."""

    def check(self, before: tuple[Any, ...], *, has_slow_disks: bool) -> None:
        """Continue without faults, and check that a holder keeps the lease, or that a waiting client acquires it.

        Raises:
            Violated: No waiting client acquires the lease, or a holder loses it.
        """
        clients = before[CLIENT:REQUESTS]
        is_kept = not before[PAST].is_released
        holders = tuple(n for n in (0, 1) if (clients[n].phase, clients[n].left) == ("held", DURATION) and is_kept)
        self.tail.clear()
        if hash((holders, has_slow_disks, not has_slow_disks, *map(id, before[:PAST]))) in self._good:
            return
        world, seen = list(before), []
        note(world, has_slow_disks=has_slow_disks)
        for waits in range(PATIENCE):
            is_writing = not has_slow_disks or waits % DURATION == DURATION - 1
            is_moving = True
            while is_moving:
                state = hash((holders, has_slow_disks, is_writing, *map(id, world[:PAST])))
                phases = [client.phase for client in world[CLIENT:REQUESTS]]
                if state in self._good or (not holders and ("held" in phases or "wanted" not in phases)):
                    self._good.update(seen)
                    return
                seen.append(state)
                check(world)
                for number in holders:
                    if phases[number] != "held":
                        raise Violated(f"client {number} loses its lease without any further fault")
                is_moving = self._go_on(world)
            self._wait(world, is_writing=is_writing)
        if not holders:
            raise Violated("a candidate is waiting, but the lease is never granted")
        self._good.update(seen)

    def _go_on(self, world: World) -> bool:
        """Run the next fault-free event. Return False if nothing can happen until time passes."""
        for number, client in enumerate(world[CLIENT:REQUESTS]):
            if _has_to_renew(client) or client.phase == "ending":
                wish = "has ended its work" if client.phase == "ending" else "renews"
                self.tail.append(f"client {number} {wish}")
                tell_client(world, number, wish)
                return True
        for place, words, function, arguments in LINKS:
            if world[place]:
                self.tail.append(words)
                function(world, *arguments)
                return True
        for number in (0, 1):
            if is_due(world, number):
                self.tail.append(f"node {number} looks again")
                tell_node(world, number, "look")
                return True
        return False

    def _wait(self, world: World, *, is_writing: bool) -> None:
        self.tail.append("time passes")
        pass_time(world)
        for node in (0, 1):
            if is_stuck(world, node):
                tell_node(world, node, "no_answer")
        for member in range(3):
            if is_writing and world[member].writing is not None:
                write(world, member)


# --- the search ------------------------------------------------------------------------------------------------------


def explore(
    *,
    faults: int = 0,
    steps: int = 0,
    delays: int = 0,
    kinds: tuple[str, ...] = ("connection", "restart"),
    has_slow_disks: bool = False,
    are_writes_events: bool = False,
    is_pausing: bool = False,
    states_max: int = 1_000_000,
    continues_after: tuple[type[Violated], ...] = (),
) -> Found:
    """Search until a check fails, all states are visited, or ``states_max`` states are reached.

    Args:
        faults: The maximum number of faults, of these ``kinds``: connection, restart, release (by a third party),
            mistake (a node silently stops renewing).
        steps: The maximum number of time steps.
        delays: The maximum number of slow links.
        has_slow_disks: Also check liveness when each write takes a full lease duration.
        are_writes_events: Make the completion of each write a separate event.
        is_pausing: Admit no new candidate after the first grant.
        continues_after: The kinds of violations that do not end the search.
    """
    forget()
    first = tuple(begin(Past(faults, steps, delays, has_slow_disks=are_writes_events, is_pausing=is_pausing)))
    gc.disable()  # There are no reference cycles here, and the collector takes a third of the run time.
    try:
        return _explore(first, kinds, has_slow_disks, states_max, continues_after)
    finally:
        gc.enable()


def _explore(
    first: tuple[Any, ...],
    kinds: tuple[str, ...],
    has_slow_disks: bool,
    states_max: int,
    continues_after: tuple[type[Violated], ...],
) -> Found:
    known: tuple[str, ...] = ()
    parents: dict[int, tuple[int, str] | None] = {_key(first): None}
    progress, frontier, depth = Progress(), [first], 0
    while frontier and len(parents) < states_max:
        depth, worlds, frontier = depth + 1, frontier, []
        for world in worlds:
            for words, changes, function, arguments in _moves(world, kinds):
                after = list(world)
                progress.tail.clear()
                try:
                    if changes:
                        note(after, **changes)
                    if function is not None:
                        function(after, *arguments)
                    if (state := _key(after)) in parents:
                        continue
                    parents[state] = (_key(world), words)
                    check(after)
                    progress.check(tuple(after), has_slow_disks=False)
                    if has_slow_disks:
                        progress.check(tuple(after), has_slow_disks=True)
                except Violated as problem:
                    events = (*_trace(parents, _key(world)), words, *progress.tail)
                    if not isinstance(problem, continues_after):
                        return Found(len(parents), depth, False, str(problem), events, known)
                    known = known or events
                frontier.append(tuple(after))
    return Found(len(parents), depth, not frontier, known=known)


def _key(world: Any) -> int:
    return hash(tuple(map(id, world)))


def _trace(parents: dict[int, tuple[int, str] | None], state: int) -> list[str]:
    words = []
    while (before := parents[state]) is not None:
        state, event = before
        words.append(event)
    return words[::-1]
