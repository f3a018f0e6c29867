"""Breadth-first search of all action sequences, checking each state. The first counterexample found is the shortest."""

import gc
from collections.abc import Iterator
from typing import Final, NamedTuple

from simulation.starts import administrator, checks, kubernetes, node
from simulation.starts.world import DOWN, HOSTS, Violated, World, quorums, remembered, require

STEPS_MAX: Final = 200
"""The maximum number of node and operator steps after one action."""


class Scenario(NamedTuple):
    """An initial ``setup`` and the ``actions`` that may follow it, both given as comma-separated lists.

    Attributes:
        short: The length of the action sequences in a normal test run.
        full: The length of the action sequences in the nightly run.
        harms: The documented violations (under "Never" in ``docs/disks.md``) that the nightly run must find.
        has_races: Whether to try the nodes' steps in every order, with actions allowed between any two steps.
    """

    setup: str
    actions: str
    short: int
    full: int
    harms: tuple[str, ...] = ()
    has_races: bool = False


class Explored(NamedTuple):
    """The result of a search: the number of states visited, and a shortest action sequence for each known violation."""

    states: int
    harms: dict[str, str]


def moves(world: World) -> Iterator[World]:
    """Yield the result of each step that a node or the operator can take."""
    for host in world.hosts:
        if host.state != DOWN and (after := node.step(world, host)) != world:
            checks.check_step(world, after)
            yield after
    if world.kubernetes is not None and (after := kubernetes.step(world)) != world:
        yield after


def act(world: World, action: str) -> World:
    verb, *words = action.split()
    if verb == "wait" and any(moves(world)):
        return world  # a step takes much less time than a grant
    return administrator.VERBS[verb](world, *words)


@remembered
def rest(world: World) -> World:
    """Let the nodes take steps in turn until nothing changes."""
    for _ in range(STEPS_MAX):
        tuple(checks.harms(world))
        if (after := next(moves(world), None)) is None:
            return checks.note_holders(world)
        world = after
    raise Violated("the nodes never reach a stable state")


def run(actions: str, world: World | None = None) -> World:
    """Apply the comma-separated ``actions``, letting the nodes settle after each, and return the model state."""
    world = world or World()
    for action in actions.split(", "):
        world = rest(act(world, action))
    return world


def check_way_back(world: World) -> None:
    """Check that healing the network and following the documented recovery procedure restores a quorum.

    The quorum must be in the latest era, unless the record of that era was deleted together with the CRDs.
    """
    # A restart discards in-memory state, so many worlds become identical.
    _follow_manual(act(world if world.kubernetes else act(world, f"stop {HOSTS}"), "heal"))


@remembered
def _follow_manual(world: World) -> None:
    if world.kubernetes is None:
        damaged = "".join(host.name for host in world.hosts if host.facts.disk.is_damaged)
        world = administrator.configure(world, damaged, "replace-damaged")
        world = run(f"found abc {max(world.founded, default=0) + 1}, wait, wait", world)
    else:
        world = run(f"install abc, start {HOSTS}, wait, wait, give-up, wait, wait", world)
    is_forgotten = world.kubernetes is not None and world.kubernetes.is_forgotten
    require(
        any(one.era == max(world.founded) or is_forgotten for one in quorums(world)),
        "the documented procedure does not recover the quorum",
    )


def explore(scenario: Scenario, length: int) -> Explored:
    """Try every sequence of up to ``length`` actions.

    Raises:
        Violated: With the sequence that breaks a property.
    """
    gc.disable()  # There are no reference cycles here.
    try:
        return _explore(scenario, length)
    finally:
        gc.enable()


def _explore(scenario: Scenario, length: int) -> Explored:
    harms: dict[str, str] = {}
    path = scenario.setup
    try:
        level = {run(path): f"{path} |"}
        seen = set(level)
        for left in range(length, -1, -1):
            todo, level = list(level.items()), {}
            for world, before in todo:
                path = before
                harms = dict.fromkeys(checks.harms(world), path) | harms
                for after in moves(world) if scenario.has_races else ():
                    if after not in seen:
                        seen.add(after)
                        todo.append((after, before))
                path = f"{before} [the manual]"
                check_way_back(world)
                for action in scenario.actions.split(", ") if left else ():
                    path, after = f"{before} {action},", act(world, action)
                    if after != world and (after := after if scenario.has_races else rest(after)) not in seen:
                        seen.add(after)
                        level[after] = path
    except Violated as error:
        raise Violated(f"{error}: {path}") from None
    return Explored(len(seen), harms)
