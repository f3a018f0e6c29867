"""The invariants of the lifecycle model, and the ground truth against which they are checked.

The checks do not rely on any conclusion drawn by the production code.
"""

from collections.abc import Iterator

from leaderlease.controller.quorums.record import Record
from leaderlease.paxos.membership import Configuration
from leaderlease.wire.standing import NO_ERA, VOTING, WAITING
from simulation.starts.network import contacts
from simulation.starts.registers import DECLARATION_KEY, is_confirmed, is_locked, newest
from simulation.starts.world import (
    API_SERVER,
    DOWN,
    GRANT_S,
    HOSTS,
    OPERATOR,
    Host,
    Quorum,
    World,
    member_on,
    quorums,
    require,
)

# --- ground truth ----------------------------------------------------------------------------------------------------


def note_hellos(world: World, me: Host, heard: tuple[Host, ...]) -> Host:
    """Return the host ``me`` with its ground truth updated after receiving hello messages from ``heard``."""
    truth, settings, mine = me.truth, me.settings, me.configuration
    met = max([truth.met, *(one.truth.held for one in heard)])
    is_warned = truth.is_warned or (mine is not None and (met > mine.era or _has_witness(world, me, heard)))
    flag_era = min(truth.flag_era, mine.era) if mine and me.state == VOTING and settings.locks_ended else truth.flag_era
    if (met, is_warned, flag_era) != (truth.met, truth.is_warned, truth.flag_era):
        me = me.with_truth(met=met, is_warned=is_warned, flag_era=flag_era)
    if me.state == WAITING and settings.era > met and not me.saw_quorum:
        others = {one for quorum in quorums(world) for one in quorum.voters if one.name not in me.founders}
        return me.but(saw_quorum=not others.isdisjoint(heard))
    return me


def _has_witness(world: World, me: Host, heard: tuple[Host, ...]) -> bool:
    """Return whether any host in ``heard`` knows that the disk of ``me`` was restored or replaced."""
    mine = me.configuration
    for one in heard:
        theirs = one.configuration
        if mine is None or theirs is None or theirs.era != mine.era:
            continue
        is_intact = one.truth.history == me.truth.history and not one.truth.is_restored
        if me.truth.is_restored and is_intact and world.snapshot[HOSTS.index(one.name)].member == one.member:
            return True
        # A member of the previous epoch learns that it was removed in another way (K8).
        is_other = me.member not in {member.uuid for member in (*theirs.members, *theirs.before)}
        if one.state == VOTING and theirs.epoch >= mine.epoch and member_on(theirs, me.name) and is_other:
            return True
    return False


def note_copy(me: Host, source: Host) -> Host:
    """Return the learner ``me`` with its ground truth updated after copying the registers from ``source``."""
    truth = source.truth
    return me.with_truth(history=truth.history, has_lock=truth.has_lock, declared=truth.declared)


def note_entry(me: Host, era: int, sources: list[Host]) -> Host:
    """Return ``me`` with its ground truth updated after becoming a member with the registers from ``sources``."""
    _, number, body = max(one.truth.declared for one in sources)
    return me.with_truth(
        history=sources[0].truth.history,
        held=max(me.truth.held, era),
        met=max(me.truth.met, era),
        has_lock=any(one.truth.has_lock for one in sources),
        declared=(era if number else NO_ERA, number, body),
        flag_era=min(one.truth.flag_era for one in (me, *sources)),
    )


def note_holders(world: World) -> World:
    """Return the model state after each quorum has renewed its leases."""
    near = {one for quorum in quorums(world) for voter in quorum.voters for one in (voter, *contacts(world, voter))}
    grants = {one: max(GRANT_S, one.settings.longest_grant_s, one.facts.disk.longest_grant_s) for one in near}
    return world.put(*(one.but(holder_s=grant_s) for one, grant_s in grants.items() if grant_s > one.holder_s))


# --- one step --------------------------------------------------------------------------------------------------------


def check_setting_aside(world: World, me: Host, *, carries: bool) -> None:
    """Check that a node may move its data aside.

    This is allowed only if a quorum is available without the data, or if all founding members request a recovery.
    """
    if not carries:
        require(me.settings.join, "a node without --join sets its data aside")
        is_copy = me.configuration is None and not me.facts.disk.is_damaged
        require(is_copy or _has_majority(world, me), "data is set aside while no majority works")
        return
    others = [one for one in world.reached(me.name) if one.name not in me.founders and one.state == VOTING]
    require(not any(member_on(me.configuration, one.name) for one in others), "data is set aside beside a voter")
    asking = [one for one in world.reached(me.name, me.founders) if one.settings.era == me.settings.era]
    require(len(asking) == len(me.founders), "data is set aside for an era that a founder has not asked for")


def _has_majority(world: World, me: Host) -> bool:
    """Return whether ``me`` can reach a majority of voters, whether or not those voters can reach each other."""
    voters = [one.configuration for one in world.reached(me.name) if one.state == VOTING]
    return any(theirs and 2 * voters.count(theirs) > len(theirs.members) for theirs in voters)


def check_founding(world: World, founders: list[Host], configuration: Configuration) -> None:
    """Check that a bootstrap is safe, given everything that the founding members could have known.

    ``founders[0]`` is the node that creates the cluster.
    """
    era, me = configuration.era, founders[0]
    known = [max(one.truth.met, one.facts.listed) for one in founders]
    known += [one.truth.held for one in contacts(world, me)]
    require(max(known) < era, "an era is founded again, or below a later one")
    require(all(one.settings.era == era for one in founders), "a founder has not asked for this era")
    require(not any(one.facts.disk.has_registers or one.configuration for one in founders), "a founder has data")
    require(
        not (quorums(world) and any(one.saw_quorum for one in founders)), "a quorum that was detected is still running"
    )
    require(era == 0 or not any(one.holder_s for one in founders), "an era begins while an old holder may work")
    if world.kubernetes is not None:
        require(world.kubernetes.is_forgotten or era not in world.founded, "the chart founds an era again")


def check_declaration(founder: Host) -> None:
    value = newest((founder,), DECLARATION_KEY).value
    require((value.body if value else b"") == founder.truth.declared[2], "the newest declaration has not survived")


def check_step(before: World, after: World) -> None:
    """Check that a step does not stop a healthy quorum. A pause while members change epochs is allowed."""
    for quorum in quorums(before):
        if _is_healthy(before, quorum):
            stopped = [one for one in quorum.voters if after.host(one.name).state != VOTING]
            works = any(one.history == quorum.history for one in quorums(after))
            require(works or not stopped, "a healthy quorum stops")


def _is_healthy(world: World, quorum: Quorum) -> bool:
    is_only = all(era < quorum.era for era in world.founded[: quorum.history])
    return is_only and quorum.era == max(world.founded) and not any(one.truth.is_restored for one in quorum.voters)


def check_record(world: World, record: Record) -> None:
    """Check that the operator starts a recovery (a new era) only for a valid reason.

    The valid reasons are a new ``give-up`` annotation during an outage, and a reinstall after the disks were lost.
    """
    kubernetes = world.kubernetes
    if not record.is_founding or record.era <= (kubernetes.record or Record()).era:
        return
    marks = [one.truth.held for one in world.reached(OPERATOR, kubernetes.pods)]
    require(all(mark < record.era for mark in marks), "the operator asks for an era that a pod has held")
    if not kubernetes.is_judged:
        works = is_majority_visible(world, OPERATOR) or is_majority_visible(world, API_SERVER)
        require(kubernetes.give_up.endswith("/restored") or not works, "a working quorum is given up")
        return
    require(
        not kubernetes.has_worked,
        "an era begins in a running installation, without a recent request from an administrator",
    )
    intact = [one.configuration for one in world.hosts if one.state != DOWN and not one.truth.is_warned]
    require(not any(one and 2 * intact.count(one) > len(one.members) for one in intact), "a majority is given up")


def is_majority_visible(world: World, viewer: str) -> bool:
    """Return whether ``viewer`` (the operator or the API server) can reach a majority of voters in the latest era."""
    pods = set(world.reached(viewer, world.kubernetes.pods))
    latest = [quorum for quorum in quorums(world) if quorum.era == max(world.founded)]
    return any(2 * len(pods.intersection(quorum.voters)) > len(quorum.configuration.members) for quorum in latest)


# --- one state -------------------------------------------------------------------------------------------------------


def harms(world: World) -> Iterator[str]:
    """Yield the safety violations that nodes cannot detect, which are listed under "Never" in ``docs/disks.md``.

    Any other violation raises ``Violated``.
    """
    for quorum in quorums(world):
        for one in quorum.voters:
            has_tried = one.facts.answers is not None
            one = one if has_tried else note_hellos(world, one, contacts(world, one, has_listened=False))
            require(not one.truth.is_warned, "a disk grants after it could reach evidence against it")
        if any(era >= quorum.era for era in world.founded[: quorum.history]):
            yield "founded again"
        elif quorum.era < max(world.founded):
            yield "old majority"
        if any(one.truth.is_restored for one in quorum.voters):
            yield "restored majority"
        if NO_ERA < world.locked_in < quorum.era:
            yield from _harms_to_lock(world, quorum)


def _harms_to_lock(world: World, quorum: Quorum) -> Iterator[str]:
    """Yield the violations that arise while a client that held a permanent lock before a recovery is still running."""
    if is_confirmed(quorum):
        flag_era = min(one.truth.flag_era for one in quorum.voters)
        # An operator binds its annotation to one era, so only a bare flag can be left over unnoticed.
        require(flag_era == quorum.era and world.kubernetes is None, "a permanent lock has two holders")
        yield "leftover flag"
    elif not is_locked(quorum):
        require(not any(one.truth.has_lock for one in quorum.voters), "a timed holder works beside a permanent one")
        yield "forgotten lock"
