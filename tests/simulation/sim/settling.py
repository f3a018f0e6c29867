"""Checks how a run ends: every lease is held by a client that knows it, and all views and watches name that client."""

from typing import TYPE_CHECKING, Final

from leaderlease.paxos.lease import Holder
from leaderlease.paxos.register import LEASE

if TYPE_CHECKING:
    from simulation.sim.world import World

SETTLE_MS: Final = 30_000.0
"""The time allowed for views and watches to catch up. Members compare their registers every 10 s."""
LOOK_MS: Final = 250.0

Shown = tuple[int, str]
"""A term, and the nonce of its holder or an empty string."""


def check_stranded(world: World) -> None:
    """Check that no permanent lock is left with a client that has given it up, or was told that it had not won (S5)."""
    for name in world.leases:
        chosen = world.referee.chosen_value(LEASE + name)
        if chosen is not None and chosen.is_permanent:
            actor = world.referee.live_nonces[chosen.nonce]
            if actor.has_finished(chosen.nonce):
                world.referee.violated(
                    f"stranded: {name} stays held in {_text((chosen.term, chosen.nonce))}, and {actor.name} does not "
                    f"know it: {world.referee.outcome(chosen.nonce)}"
                )


def check_settling(world: World) -> None:
    """Run until all agree on the chosen holders (S18)."""
    until_ms = world.engine.now + SETTLE_MS
    while why := next(filter(None, (_unsettled(world, name) for name in world.leases)), ""):
        if world.engine.now >= until_ms:
            world.referee.violated(f"{why}, {SETTLE_MS:g} ms after every lease was held")
        world.engine.run(world.engine.now + LOOK_MS)


def disagreement(name: str, chosen: Shown, shown: dict[str, Shown]) -> str:
    """Return the first of the views and watches in ``shown`` that differs from the chosen holder, or else nothing."""
    for where, one in shown.items():
        if one != chosen:
            return f"view: {name} has {_text(chosen)}, but {where} shows {_text(one)}"
    return ""


def _unsettled(world: World, name: str) -> str:
    chosen = world.referee.chosen_value(LEASE + name)
    if chosen is None or not world.referee.is_believed(name, chosen.nonce):
        return f"progress: no client believes in the chosen value of {name}"
    return disagreement(name, (chosen.term, chosen.nonce), _views(world, name) | _watches(world, name))


def _views(world: World, name: str) -> dict[str, Shown]:
    shown = {}
    for node in world.nodes.values():
        if node.is_running and world.roster.latest.member(node.member) is not None:
            listed = [one for one in node.sessions.queries.local_view(name, limit=1) if one.name == name]
            shown[f"the list of {node.name}"] = _shown(listed[0].term, listed[0].holder) if listed else (0, "")
            view = node.sessions.chosen.views.get(name)
            holder = view.holder if view is not None and not view.ended else None
            shown[f"a new watch at {node.name}"] = _shown(view.term if view is not None else 0, holder)
    return shown


def _watches(world: World, name: str) -> dict[str, Shown]:
    return {
        f"the watch of {actor.name}": _shown(last.term, last.holder) if last is not None else (0, "")
        for actor in world.actors.values()
        if name in actor.last_watched and not actor.process.is_dead
        for last in [actor.last_watched[name]]
    }


def _shown(term: int, holder: Holder | None) -> Shown:
    return term, holder.nonce if holder is not None else ""


def _text(shown: Shown) -> str:
    return f"term {shown[0]} of {shown[1][:8] or 'nobody'}"
