"""What a node concludes from the standing of one peer, while it waits and while it votes (F3 to F5, F8). Pure."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from leaderlease.node.lifecycle.facts import Facts
from leaderlease.parsing.eras import cluster_of
from leaderlease.paxos.membership import Configuration
from leaderlease.storage.base import Boot
from leaderlease.wire.standing import NO_ERA, VOTING, Standing

HEARD_MAX: Final = 64
"""Nodes whose latest standing is kept, and addresses that are dialled because of them."""


def addresses_to_dial(facts: Facts, heard: Sequence[Standing]) -> set[str]:
    """Return where a node that does not vote looks for evidence, after it has heard these peers (F3)."""
    stored = facts.disk.configuration.members if facts.disk.configuration else ()
    own = {*dict(facts.settings.peers).values(), *(one.address for one in stored), *facts.memory.addresses}
    named = [peer.address for peer in heard]
    named += [one.address for peer in heard if (theirs := peer.configuration) for one in theirs.members]
    return {*own, *list(dict.fromkeys(named))[:HEARD_MAX]} - {facts.settings.address}


def hear(facts: Facts, peer: Standing, expects: str = "", at_s: float = 0.0) -> Facts:
    """Return the facts after one hello. The caller makes a changed ``memory`` durable before it acts on it.

    Args:
        expects: If the peer has called, the member that it meant to reach.
        at_s: When the hello has arrived, on the clock of ``waited_s``, which can be one round behind.
    """
    at_s = max(at_s, facts.waited_s)
    facts = _note_earlier_founder(facts, peer, at_s)
    if not is_related(facts, peer):
        return facts
    if not facts.origin:
        # It cannot keep a mark, but another node could found the cluster with it.
        return _veto(facts, peer) if peer.mark > NO_ERA else facts
    memory = facts.memory
    # F4: the mark spreads. Merely asking for an era proves nothing, so ``peer.era`` does not count.
    memory = replace(memory, mark=max(facts.mark, peer.mark))
    if peer.locks_flag_era is not None:
        memory = replace(memory, locks_flag_era=_first(memory.locks_flag_era, peer.locks_flag_era))
    facts = replace(facts, memory=memory)
    if facts.disk.configuration is None and peer.configuration and peer.configuration.member(facts.disk.member):
        facts = replace(facts, listed_by=(facts.disk.member, f"{peer.name} at {peer.address}"))
    if peer.state == VOTING:
        # F3: it may just have renewed a lease, and know less about its duration than this node does.
        facts = replace(facts, quiet_from_s=at_s)
        if not _is_founder(facts, peer):
            facts = _veto(facts, peer)
    if _knows_another_start(facts, peer):
        return bar(
            facts,
            f"{peer.name} has seen an incarnation of this node that is not recorded on its disk: the disk was "
            "restored or copied",
        )
    if _expects_another_disk(facts, peer, expects):
        return bar(facts, f"{peer.name} votes in a quorum that expects a different disk at this address")
    return facts


def bar(facts: Facts, proof: str) -> Facts:
    """Return the facts with a proof that ends the vote of this disk. The first proof stays."""
    if facts.is_barred:
        return facts
    return replace(facts, memory=replace(facts.memory, barred=facts.disk.member, proof=proof))


def proof_against(facts: Facts) -> str:
    """Return why this disk must not vote; empty if it may (F5)."""
    configuration = facts.disk.configuration
    if configuration is not None and facts.latest_era > configuration.era:
        return f"this disk belongs to era {configuration.era}, which was given up for era {facts.latest_era}"
    return facts.memory.proof if facts.is_barred else ""


def note_own_disk(facts: Facts) -> Facts:
    """Return the facts with what the memory must keep of this disk and these settings (F4, F8)."""
    memory = replace(facts.memory, mark=facts.mark)
    configuration = facts.disk.configuration
    if configuration is not None and facts.settings.locks_ended and facts.settings.era <= configuration.era:
        memory = replace(memory, locks_flag_era=_first(memory.locks_flag_era, configuration.era))
    return replace(facts, memory=memory)


def confirms_locks(facts: Facts, era: int) -> bool:
    """Return whether ``--locks-ended`` confirms this era: not if it was left on from an earlier one (F8)."""
    return facts.settings.locks_ended and _first(facts.memory.locks_flag_era, era) == era


def is_related(facts: Facts, peer: Standing) -> bool:
    """Return whether a peer belongs to any era of this node's cluster. A node that knows no cluster accepts all."""
    mine, theirs = facts.disk.configuration, peer.configuration
    if not facts.origin or facts.origin == peer.origin:
        return True
    if mine is not None and theirs is not None and mine.cluster == theirs.cluster:
        return True
    return is_era_of(facts.origin, theirs) or is_era_of(peer.origin, mine)


def is_era_of(origin: str, configuration: Configuration | None) -> bool:
    """Return whether a configuration belongs to any era of the cluster with this ``--cluster``."""
    if not origin or configuration is None:
        return False
    return configuration.cluster.lower() in (origin, cluster_of(origin, configuration.era))


def _veto(facts: Facts, peer: Standing) -> Facts:
    return replace(facts, veto=facts.veto or f"{peer.name} at {peer.address}")


def _note_earlier_founder(facts: Facts, peer: Standing, at_s: float) -> Facts:
    """Count the longest grant from the first hello of each disk of an earlier release (F3).

    Such a founder answers blank as soon as it has stopped voting. Its hello names the cluster of the new era.
    """
    known = dict(facts.earlier_founders)
    if not peer.is_inferred or peer.name not in dict(facts.settings.peers) or known.get(peer.name) == peer.member:
        return facts
    return replace(facts, quiet_from_s=at_s, earlier_founders=frozenset((known | {peer.name: peer.member}).items()))


def _is_founder(facts: Facts, peer: Standing) -> bool:
    """Return whether this is the node that ``--peers`` means. An old machine can have the name of a new one."""
    address = dict(facts.settings.peers).get(peer.name)
    if address is None:
        return False
    answered = facts.answer_of(peer.name).standing
    return address == peer.address or (answered is not None and answered.member == peer.member)


def _knows_another_start(facts: Facts, peer: Standing) -> bool:
    disk = facts.disk
    met = (Boot(start.incarnation, start.boot_nonce) for start in peer.starts if start.member == disk.member)
    return any(boot.incarnation > disk.boot.incarnation or boot.conflicts_with(disk.boot) for boot in met)


def _expects_another_disk(facts: Facts, peer: Standing, expects: str) -> bool:
    mine, theirs = facts.disk.configuration, peer.configuration
    if mine is None or theirs is None or peer.state != VOTING or theirs.era != mine.era or theirs.epoch < mine.epoch:
        return False
    # A member of the previous epoch learns by itself that it was removed (K8), and new members may copy from it.
    if any(member.uuid == facts.disk.member for member in (*theirs.members, *theirs.before)):
        return False
    return any(member.uuid == expects or member.address == facts.settings.address for member in theirs.members)


def _first(known: int | None, era: int) -> int:
    return era if known is None else min(known, era)
