"""Whether a node, and each other founder, is ready to found an era (F3, F4). Pure."""

from typing import Final

from leaderlease.node.lifecycle.facts import Answer, Facts
from leaderlease.parsing.eras import cluster_of
from leaderlease.wire.standing import NO_ERA, VOTING

NOT_READY: Final = "it is not ready yet"


def asks_to_found(facts: Facts) -> bool:
    """Return whether the settings ask for an era that this node does not know as founded."""
    settings = facts.settings
    if facts.disk.is_damaged:
        # The damaged data may be of this very era, unless a record outside it says otherwise.
        has_record = facts.mark > NO_ERA or settings.known_clusters is not None
        if not has_record or not settings.era:
            return False
    return settings.bootstrap and settings.era > facts.latest_era


def wait_s(facts: Facts) -> float:
    """Return how long this node must have listened without voting. Its disk can know of a longer grant."""
    settings = facts.settings
    longest_s = max(settings.longest_grant_s, facts.disk.longest_grant_s) if settings.era else 0.0
    return max(settings.listen_s, longest_s)


def is_ready(facts: Facts) -> bool:
    """Return whether this node's own checks allow the founding.

    A blank node needs no ``--bootstrap`` to let another node found the cluster with it.
    """
    is_willing = asks_to_found(facts) or (not facts.has_data and facts.settings.era > facts.latest_era)
    # The first era follows no lease, so it only has to listen.
    waited_s = facts.waited_s - (facts.quiet_from_s if facts.settings.era else 0.0)
    return is_willing and facts.answers is not None and not facts.veto and waited_s >= wait_s(facts)


def obstacle(facts: Facts, answer: Answer) -> str:
    """Return why the founder at one address of ``--peers`` is not ready; empty if it is."""
    settings = facts.settings
    peer = answer.standing
    if peer is None:
        return answer.silence
    if peer.state == VOTING and peer.configuration is not None:
        return f"it still votes in era {peer.configuration.era}"
    if peer.founders and set(peer.founders) != set(dict(settings.peers)):
        return f"its --peers differ: {', '.join(peer.founders)}"
    if peer.is_inferred:
        # An earlier release names the cluster of the era that it would found. The first one knows no eras.
        if settings.era and not peer.origin:
            return "it runs a version that does not know --era"
        is_same = peer.origin in ("", cluster_of(facts.origin, settings.era))
    else:
        is_same = peer.origin in ("", facts.origin) and peer.era == settings.era
    if not is_same:
        if not peer.is_inferred and peer.era != settings.era:
            return f"its --era is {peer.era}"
        return f"its --cluster or --era differs: it would start cluster {peer.origin}"
    if peer.listed >= settings.era:
        return "its --known-clusters lists this cluster"
    return "" if peer.is_ready else NOT_READY
