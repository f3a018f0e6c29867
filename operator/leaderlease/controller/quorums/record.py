"""What the operator remembers about its own cluster, also after an uninstall, and how it learns it (F7). Pure.

Rule 1: an era counts as founded as soon as any mark, or any list of the installation, shows it.
Rule 2: the longest grant is never reduced. A holder may keep working for the duration that it was granted, whatever
        its LeaderLease says now.
Rule 3: the nodes read a part of the record from a ConfigMap. Operators of earlier releases keep only that ConfigMap, so
        the record takes over what it shows.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.parsing.eras import cluster_of
from leaderlease.wire.standing import NO_ERA, VOTING, Standing

KEY_CLUSTERS: Final = "clusters"
KEY_ERA: Final = "era"
KEY_LONGEST: Final = "longest-grant"
KEY_LOCKS_ENDED: Final = "locks-ended"
KEY_RESTART: Final = "restart"
"""Earlier releases list the pods that must restart under this key."""
ERAS_SEARCHED_MAX: Final = 1_000
"""The UUID of an era is a hash, so its number is found by trying."""


class Member(msgspec.Struct, frozen=True):
    """A member: the name of its pod, the identity of its disk, and the host on which it last answered."""

    name: str
    identity: str
    host: str = ""


class Verdict(msgspec.Struct, frozen=True):
    """The answer to one value of ``give-up``. Without a refusal, it was accepted."""

    value: str
    refusal: str = ""


class Record(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The record of one cluster.

    Attributes:
        installation: The uid of the StatefulSet in which the quorum last worked, or in which ``era`` was begun.
        era: The era that the pods are given.
        founded: The latest era that is known to be founded.
        highest: The highest era that was ever begun.
        members: Of the latest configuration, or of the permit.
        epoch: Of that configuration; 0 if it is not known.
        is_permitted: ``members`` may found ``era``. No other disks ever may.
        restart: Name and uid of the pods that ran when ``era`` was begun.
        verdicts: The latest ones, oldest first.
        bare_era: The one era that ``locks-ended=true`` confirms; None while the annotation has another value.
    """

    installation: str = ""
    era: int = 0
    founded: int = NO_ERA
    highest: int = 0
    members: tuple[Member, ...] = ()
    epoch: int = 0
    is_permitted: bool = False
    longest_grant_ms: int = 0
    restart: tuple[tuple[str, str], ...] = ()
    verdicts: tuple[Verdict, ...] = ()
    bare_era: int | None = None

    @property
    def is_founding(self) -> bool:
        """Whether ``era`` is not known to be founded yet."""
        return self.era > self.founded

    @property
    def has_begun(self) -> bool:
        """Whether this cluster may have granted a lease."""
        return self.is_permitted or self.founded > NO_ERA or self.highest > 0


class Pod(msgspec.Struct, frozen=True):
    """A pod of the StatefulSet that is not terminating.

    Attributes:
        standing: Its answer; None if it is silent, which proves nothing (F2).
        is_ready: Kubernetes says so.
        is_disk_lost: Its node exits, because the disk does not belong to a member.
    """

    name: str
    uid: str
    host: str = ""
    standing: Standing | None = None
    is_ready: bool = False
    is_disk_lost: bool = False


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """What the operator sees of its installation.

    Attributes:
        origin: The cluster UID of the installation, which all eras share.
        installation: The uid of the StatefulSet.
        size: Its replicas.
        give_up, locks_ended: The values of the annotations.
        refused: A refusal that this replica has decided, and may have failed to store.
        ready_hosts: The hosts that are Ready.
        longest_grant_ms: Of the leases that are declared now.
        data: The ConfigMap of rule 3.
        shown_cluster: ``status.clusterUID`` of the LeaderQuorum.
        founders: The names that a pod gets as ``--peers`` when it starts; empty if they are not known.
        may_found: The nodes have ``--bootstrap``.
        predecessor: The record of another release that had the name of this quorum, and so the same leases.
        quorum: The name of the LeaderQuorum.
    """

    origin: str
    installation: str
    size: int
    pods: tuple[Pod, ...]
    give_up: str = ""
    locks_ended: str = ""
    refused: Verdict | None = None
    ready_hosts: frozenset[str] = frozenset()
    longest_grant_ms: int = 0
    data: Mapping[str, str] = {}
    shown_cluster: str = ""
    founders: tuple[str, ...] = ()
    may_found: bool = True
    predecessor: Record | None = None
    quorum: str = "default"

    @property
    def answers(self) -> dict[str, Standing]:
        """The standing of each pod that has answered, by name."""
        return {pod.name: pod.standing for pod in self.pods if pod.standing is not None}


def observe(record: Record | None, site: Site) -> Record:
    """Return the record with all that the installation shows. It decides nothing."""
    listed = era_among(site.origin, site.data.get(KEY_CLUSTERS, "").split())
    if record is None:
        shown = era_among(site.origin, [site.shown_cluster])
        record = Record(installation=site.installation, era=max(0, shown), founded=shown)
    elif record.installation != site.installation and NO_ERA < listed < record.founded and listed == _voting_era(site):
        # An earlier release has installed the cluster again. To stop a quorum that it has run would repair nothing.
        record = replace(record, era=listed, founded=listed, members=(), epoch=0, is_permitted=False)
    founded = max(record.founded, listed, *(max(one.mark, one.listed) for one in site.answers.values()))
    asked = 0 if works(record, site, counts_ready=True) else int(_number(site.data.get(KEY_ERA, "")))
    era = max(record.era, founded, asked)
    longest_ms = round(_number(site.data.get(KEY_LONGEST, "")) * 1_000)
    record = replace(
        record,
        era=era,
        founded=founded,
        highest=max(record.highest, era),
        epoch=record.epoch if founded == record.founded else 0,
        is_permitted=record.is_permitted and founded < era == record.era,
        longest_grant_ms=max(record.longest_grant_ms, site.longest_grant_ms, longest_ms),
    )
    record = _with_members(record, site)
    if not record.is_founding and works(record, site):
        record = replace(record, installation=site.installation, restart=())
    return record


def _with_members(record: Record, site: Site) -> Record:
    """Return the record with the latest members that any pod knows, and with their hosts."""
    answers = site.answers.values()
    members = [(one.name, one.identity) for one in record.members]
    epoch = record.epoch
    known = [one.configuration for one in answers if one.configuration and one.configuration.era == record.founded]
    latest = max(known, key=lambda one: one.epoch, default=None)
    if record.is_permitted:
        pass
    elif latest is not None and (latest.epoch >= epoch or _voting_era(site) == record.founded):
        members = [(one.name, one.uuid) for one in latest.members]
        epoch = latest.epoch
    elif latest is None and _voting_era(site) == record.founded:
        # Nodes of earlier releases do not tell their configuration.
        present = {pod.name for pod in site.pods}
        kept = {name: identity for name, identity in members if name in present or len(present) < site.size}
        members = list((kept | {one.name: one.member for one in answers if one.state == VOTING}).items())
    hosts = {one.identity: one.host for one in record.members}
    hosts |= {pod.standing.member: pod.host for pod in site.pods if pod.standing is not None}
    of_pods = {pod.name: pod.host for pod in site.pods}
    found = (Member(name, identity, hosts.get(identity) or of_pods.get(name, "")) for name, identity in sorted(members))
    return replace(record, members=tuple(found), epoch=epoch)


def _voting_era(site: Site) -> int | None:
    """Return the era in which a majority of the pods votes."""
    eras = Counter(_era_of(one) for one in site.answers.values() if one.state == VOTING)
    return next((era for era, count in eras.items() if 2 * count > site.size), None)


def _era_of(standing: Standing) -> int:
    return standing.mark if standing.configuration is None else standing.configuration.era


def works(record: Record, site: Site, *, counts_ready: bool = False) -> bool:
    """Return whether a majority of the members votes in the latest era. A silent pod may count if it is Ready."""

    def votes(pod: Pod) -> bool:
        if pod.standing is None:
            return counts_ready and pod.is_ready
        return pod.standing.state == VOTING and _era_of(pod.standing) >= record.founded

    return 2 * sum(map(votes, site.pods)) > (len(record.members) or site.size)


def era_among(origin: str, clusters: Iterable[str]) -> int:
    """Return the highest era of a cluster whose UUID is among these."""
    left = {one.lower() for one in clusters if one}
    found = NO_ERA
    for era in range(ERAS_SEARCHED_MAX):
        if not left:
            break
        if (cluster := cluster_of(origin, era)) in left:
            left = left - {cluster}
            found = era
    return found


def node_settings(record: Record, site: Site, *, is_confirmed: bool) -> dict[str, str]:
    """Return the ConfigMap from which the nodes read the record (rule 3).

    During an outage, a cluster that an administrator has removed from its list is not added again.
    """
    data = {key: value for key, value in site.data.items() if key != KEY_RESTART}
    if record.founded > NO_ERA and (KEY_CLUSTERS not in data or works(record, site)):
        # Operators of earlier releases take the last entry for the present cluster.
        present = cluster_of(site.origin, record.founded)
        earlier = dict.fromkeys(one for one in (site.origin, *data.get(KEY_CLUSTERS, "").split()) if one != present)
        data[KEY_CLUSTERS] = "".join(f"{one}\n" for one in (*earlier, present))
    if record.has_begun and record.longest_grant_ms:
        data[KEY_LONGEST] = f"{record.longest_grant_ms / 1_000:.3f}".rstrip("0").rstrip(".")
    if record.era or KEY_ERA in data:
        # Nodes of earlier releases need the era to recognize their disks, and the confirmation to leave an era.
        data |= {KEY_ERA: str(record.era), KEY_LOCKS_ENDED: str(is_confirmed and record.is_founding).lower()}
    return data


def _number(text: str) -> float:
    """Read a value of the ConfigMap, which people may have edited; 0 if it is not a plain number."""
    text = text.strip()
    return float(text) if text.isascii() and text.replace(".", "", 1).isdigit() and len(text) < 16 else 0.0
