"""Models of administrator actions and failures. An action is a verb with arguments, such as ``found abc 1``.

If an action is not possible in the given model state (``World``), the state is returned unchanged.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

from leaderlease.node.lifecycle.facts import ClusterHistory, Disk
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.membership import Member
from leaderlease.wire.session import Spec
from leaderlease.wire.standing import LEARNING, NO_ERA, WAITING, Start
from simulation.starts import kubernetes
from simulation.starts.network import standing
from simulation.starts.node import entered, started
from simulation.starts.registers import DECLARATION_KEY, LOCK_KEY, confirmed, is_confirmed, written
from simulation.starts.world import (
    DOWN,
    GRANT_S,
    HOSTS,
    LONG_GRANT_S,
    Host,
    Quorum,
    Truth,
    World,
    address_of,
    name_at,
    peers_of,
    quorums,
)

OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "no-join": {"join": False, "replace_damaged": False},
    "replace-damaged": {"join": True, "replace_damaged": True},
    "known-clusters": {"known_clusters": Path("/known")},
    "long-grant": {"longest_grant_s": LONG_GRANT_S},
}

# --- processes -------------------------------------------------------------------------------------------------------


def found(world: World, names: str, era: str, *, bootstrap: bool = True) -> World:
    """Restart nodes with the options that bootstrap a cluster.

    ``found abc 1`` restarts nodes a, b and c with ``--bootstrap --peers abc --era 1``. ``found c/abc 1`` uses the same
    options, but restarts only node c.
    """
    restarted, _, peers = names.partition("/")
    listed = peers_of(peers or names)
    hosts = (host.with_settings(peers=listed, era=int(era), bootstrap=bootstrap) for host in world.named(restarted))
    return world.put(*map(started, hosts))


def join(world: World, names: str, era: str = "0") -> World:
    """Restart nodes as ``found`` does, but without ``--bootstrap``. By default, ``--peers`` lists all hosts."""
    return found(world, names if "/" in names else f"{names}/{HOSTS}", era, bootstrap=False)


def start(world: World, names: str) -> World:
    if world.kubernetes is None:
        return world.put(*map(started, world.named(names)))
    pods = (host for host in world.named(names) if host.name in world.kubernetes.pods)
    return world.put(*(kubernetes.pod_started(world, host) for host in pods))


def stop(world: World, names: str) -> World:
    return world.put(*(host.stopped() for host in world.named(names)))


def configure(world: World, names: str, option: str) -> World:
    """Stop the named nodes and apply the settings in ``OPTIONS[option]``."""
    return world.put(*(host.stopped().with_settings(**OPTIONS[option]) for host in world.named(names)))


def wait(world: World) -> World:
    """Advance time by ``GRANT_S``, the default maximum lease duration in the model."""
    return world.put(*(_later(host).but(holder_s=max(0.0, host.holder_s - GRANT_S)) for host in world.hosts))


def _later(host: Host) -> Host:
    if host.state != WAITING:
        return host
    # For nodes that are not counting down, more time changes nothing and would only multiply the states.
    facts = host.facts
    is_over = facts.waited_s - facts.quiet_from_s >= GRANT_S if facts.veto else standing(host).is_ready
    is_counting = host.settings.era > facts.latest_era and not is_over
    return host.with_facts(waited_s=facts.waited_s + GRANT_S) if is_counting else host


def timeout(world: World) -> World:
    """Restart the nodes to which ``--bootstrap-timeout`` applies, as a supervisor would after they exit."""
    return world.put(*(started(host).but(saw_quorum=host.saw_quorum) for host in world.hosts if host.is_timed))


def cut(world: World, some: str = "", others: str = "") -> World:
    """Partition the network. ``cut ab cd`` replaces the previous partition, and ``heal`` removes it."""
    pairs = frozenset(pair for x in some for y in others for pair in (x + y, y + x))
    return kubernetes.without_deleted_pods(world._replace(cut=pairs))


# --- disks -----------------------------------------------------------------------------------------------------------


def wipe(world: World, names: str) -> World:
    """Erase the whole data directory. The ``--known-clusters`` file is stored elsewhere and survives."""
    wiped = (host.stopped().formatted().with_facts(history=ClusterHistory()) for host in world.named(names))
    # A longer grant was known only to the disk, or to the operator.
    known_s = GRANT_S if world.kubernetes is None else LONG_GRANT_S
    return world.put(*(host.but(truth=Truth(), holder_s=min(host.holder_s, known_s)) for host in wiped))


def damage(world: World, names: str) -> World:
    """Corrupt the named nodes' databases. The highest known era is preserved because it is in a separate file."""
    damaged = (host.stopped().formatted().with_facts(disk=Disk(is_damaged=True)) for host in world.named(names))
    return world.put(*(host.with_truth(has_lock=False, declared=Truth().declared) for host in damaged))


def snapshot(world: World) -> World:
    """Copy all disks, then restart each node and let it contact the other members."""
    boots = {host.member: host.facts.disk.boot.next("second") for host in world.hosts}

    def restarted(host: Host) -> Host:
        members = [one.uuid for one in host.configuration.members] if host.configuration else []
        starts = tuple(Start(one, boots[one].incarnation, "second") for one in members if one != host.member)
        return host.with_disk(boot=boots[host.member], starts=starts)

    return world.put(*map(restarted, world.hosts))._replace(snapshot=world.hosts)


def restore(world: World, names: str) -> World:
    for name in names:
        old, now = world.snapshot[HOSTS.index(name)].stopped(), world.host(name)
        old = old.with_facts(settings=now.settings, listed=now.facts.listed).with_truth(is_restored=True)
        old = old.with_disk(boot=old.facts.disk.boot.next("restored"))
        world = world.put(old.but(formats=now.formats, holder_s=now.holder_s))
    return world


# --- requests to a quorum --------------------------------------------------------------------------------------------


def add(world: World, quorum: Quorum, names: str) -> World:
    """Promote learners to members. Each replaces any member with the same name."""
    reached = world.reached(quorum.voters[0].name, names)
    new = [host for host in reached if host.state == LEARNING and host.truth.history == quorum.history]
    return _change_members(world, quorum, names, new) if len(new) == len(names) else world


def remove(world: World, quorum: Quorum, names: str) -> World:
    return _change_members(world, quorum, names, [])


def _change_members(world: World, quorum: Quorum, leaving: str, new: list[Host]) -> World:
    """Move the voters to a new epoch if a majority of the new members is available. Learners catch up later."""
    members = [one for one in quorum.configuration.members if name_at(one.address) not in leaving]
    members += [Member(host.member, host.settings.name, address_of(host.name)) for host in new]
    staying = [host for host in quorum.voters if host.name not in leaving]
    if not staying or 2 * len(staying + new) <= len(members) or set(members) == set(quorum.configuration.members):
        return world
    changed = quorum.configuration.next(members)
    removed = (host.but(is_removed=True) for host in quorum.voters if host.name in leaving)
    return world.put(*removed, *(entered(host, changed, [host]) for host in staying))


def lease(world: World, quorum: Quorum) -> World:
    """Grant a lease that is longer than the default ``--longest-grant``."""
    if world.kubernetes is not None:
        world = kubernetes.changed(world, longest_grant_s=LONG_GRANT_S)
    return world.put(*(host.with_disk(longest_grant_s=LONG_GRANT_S) for host in quorum.voters))


def declare(world: World, quorum: Quorum, kind: str = "") -> World:
    """Write a new declaration for the modeled lease. The action ``declare nothing`` withdraws the declaration."""
    number = world.declarations + 1
    body = b"" if kind else msgspec.msgpack.encode(Spec(1_000 + number))
    voters = written(quorum.voters, DECLARATION_KEY, Value(1, None, None, body=body))
    world = world.put(*(host.with_truth(declared=(quorum.era, number, body)) for host in voters))
    return world._replace(declarations=number)


def lock(world: World, quorum: Quorum) -> World:
    """Grant the permanent lock to a client."""
    if world.locked_in > NO_ERA or not is_confirmed(quorum):
        return world
    voters = written(quorum.voters, LOCK_KEY, Value(quorum.configuration.floor + 1, Holder("job", "", "0" * 32), None))
    return world.put(*(host.with_truth(has_lock=True) for host in voters))._replace(locked_in=quorum.era)


def confirm(world: World, quorum: Quorum, how: str = "") -> World:
    """Stop the lock holder from before the recovery, and confirm that permanent locks may be granted again.

    The action ``confirm bare`` confirms by setting ``--locks-ended`` on every node.
    """
    if quorum.era <= max(world.locked_in, 0):
        return world
    if world.kubernetes is not None:
        world = kubernetes.changed(world, locks_ended="true" if how else str(quorum.era))
    elif how:
        flagged = (host.with_settings(locks_ended=True) for host in world.hosts)
        world = world.put(*(host if host.state == DOWN else started(host) for host in flagged))
    elif not is_confirmed(quorum):
        world = world.put(*confirmed(quorum))
    return world.put(*(host.with_truth(has_lock=False) for host in world.hosts))._replace(locked_in=NO_ERA)


def _at_quorum(request: Callable[..., World]) -> Callable[..., World]:
    return lambda world, *words: request(world, quorums(world)[0], *words) if quorums(world) else world


VERBS: Final[dict[str, Callable[..., World]]] = {
    "heal": cut,
    "give-up": kubernetes.give_up,
    **{one.__name__: one for one in (kubernetes.install, kubernetes.uninstall, kubernetes.forget)},
    **{one.__name__: one for one in (found, join, start, stop, configure, wait, timeout, cut)},
    **{one.__name__: one for one in (wipe, damage, snapshot, restore)},
    **{one.__name__: _at_quorum(one) for one in (add, remove, lease, declare, lock, confirm)},
}
