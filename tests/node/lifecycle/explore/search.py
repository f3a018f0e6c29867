"""Breadth first through every sequence of actions, with checks in each state: what fails first is a shortest one."""

import gc
from collections.abc import Iterator
from typing import Final, NamedTuple

from node.lifecycle.explore import administrator, checks, kubernetes, node
from node.lifecycle.explore.world import DOWN, HOSTS, Violated, World, quorums, remembered, require

STEPS_MAX: Final = 200
"""Steps of the nodes and the operator after one action."""


class Scenario(NamedTuple):
    """After ``setup``, any of the ``actions`` can happen. Both are lists with commas.

    Attributes:
        short: The length of the sequences in every run of the tests.
        full: Their length in the nightly run.
        harms: The cases under "Never" to which the full sequences lead.
        has_races: The nodes take their steps in every order, and an action can come between any two.
    """

    setup: str
    actions: str
    short: int
    full: int
    harms: tuple[str, ...] = ()
    has_races: bool = False


class Explored(NamedTuple):
    """The number of states, and a shortest sequence for each harm."""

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
    """Return the world after these actions, with time for all steps between them."""
    world = world or World()
    for action in actions.split(", "):
        world = rest(act(world, action))
    return world


def check_way_back(world: World) -> None:
    """Repair the network and follow the manual: it must end with a quorum, in the latest era unless that is lost."""
    # Nodes that restart forget much, so many worlds become the same.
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
    gc.disable()  # Nothing here is a cycle.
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
