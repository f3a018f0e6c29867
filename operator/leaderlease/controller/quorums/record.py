"""The cluster record, in which the operator stores its quorum's history, and pure functions that update it (F7).

The record survives an uninstall. An era is one generation of the cluster, and each recovery starts a new era.

- An era counts as founded as soon as any node reports it as founded, or any of the installation's known-cluster lists
  contains it.
- The recorded longest grant duration never decreases. A holder may keep working for the duration that it was granted,
  even if its LeaderLease has since changed.
- The nodes read part of the record from a ConfigMap. The first releases stored only that ConfigMap, so its values are
  merged into the record.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.conventions.eras import cluster_of
from leaderlease.wire.standing import NO_ERA, VOTING, Standing

KEY_CLUSTERS: Final = "clusters"
KEY_ERA: Final = "era"
KEY_LONGEST: Final = "longest-grant"
KEY_LOCKS_ENDED: Final = "locks-ended"
KEY_RESTART: Final = "restart"
"""Two ConfigMap keys that only earlier releases wrote. The operator removes them."""
ERAS_SEARCHED_MAX: Final = 1_000
"""Maximum number of eras searched for a UUID. An era's UUID is a hash, so its number is found by brute force."""


class RecordedMember(msgspec.Struct, frozen=True):
    """A quorum member's pod name, disk identity and last known host."""

    name: str
    identity: str
    host: str = ""


class GiveUpVerdict(msgspec.Struct, frozen=True):
    """The operator's decision to accept or reject a disaster recovery request (the ``give-up`` annotation).

    ``refusal`` is empty if the request was accepted.
    """

    value: str
    refusal: str = ""


class Record(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The operator's persistent record of a cluster's members and eras (the generations created by recoveries).

    Attributes:
        installation: The UID of the StatefulSet in which the quorum was last available, or in which ``era`` started.
        era: The era that the pods are configured with.
        founded: The latest era that the nodes are known to have bootstrapped.
        highest: The highest era that was ever started.
        members: The members of the latest configuration, or the members permitted to bootstrap ``era``.
        epoch: The epoch of the latest configuration, or 0 if unknown.
        is_permitted: Whether ``members`` may bootstrap ``era``. This permission is never given to any other disks.
        restart: The name and UID of each pod that was running when ``era`` started, and must therefore restart.
        verdicts: The most recent decisions on ``give-up`` annotation values, oldest first.
        bare_era: The single era to which ``locks-ended=true`` applies, or None if the annotation has another value.
    """

    installation: str = ""
    era: int = 0
    founded: int = NO_ERA
    highest: int = 0
    members: tuple[RecordedMember, ...] = ()
    epoch: int = 0
    is_permitted: bool = False
    longest_grant_ms: int = 0
    restart: tuple[tuple[str, str], ...] = ()
    verdicts: tuple[GiveUpVerdict, ...] = ()
    bare_era: int | None = None

    @property
    def is_founding(self) -> bool:
        """Whether the operator is still waiting for the nodes to bootstrap the cluster generation ``era``."""
        return self.era > self.founded

    @property
    def has_begun(self) -> bool:
        """Whether this cluster may already have been in service, and could therefore have granted leases."""
        return self.is_permitted or self.founded > NO_ERA or self.highest > 0


class PodReport(msgspec.Struct, frozen=True):
    """A non-terminating pod in the quorum's StatefulSet.

    Attributes:
        standing: The state that the node reported, or None if it did not respond. A missing response is not evidence of
            a lost disk (F2).
        is_ready: Whether Kubernetes reports the pod as Ready.
        is_disk_lost: Whether the node exited because its disk does not belong to a member.
    """

    name: str
    uid: str
    host: str = ""
    standing: Standing | None = None
    is_ready: bool = False
    is_disk_lost: bool = False


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """The observed state of the operator's installation.

    Attributes:
        origin: The installation's cluster UID, which is the same in all eras.
        installation: The StatefulSet's UID.
        size: The StatefulSet's replica count.
        give_up, locks_ended: The values of the ``give-up`` and ``locks-ended`` annotations.
        refused: This replica's latest rejection of a ``give-up`` value, which may not have been stored yet.
        ready_hosts: The hosts that are Ready.
        longest_grant_ms: The longest grant duration among the currently declared leases.
        data: The contents of the ConfigMap from which the nodes read the record.
        shown_cluster: The LeaderQuorum's ``status.clusterUID``.
        founders: The node names that a pod receives in ``--peers`` at startup, or empty if unknown.
        may_found: Whether the nodes run with ``--bootstrap``.
        predecessor: The record from another installation that used the same quorum name, and therefore the same leases.
        quorum: The LeaderQuorum's name.
    """

    origin: str
    installation: str
    size: int
    pods: tuple[PodReport, ...]
    give_up: str = ""
    locks_ended: str = ""
    refused: GiveUpVerdict | None = None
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
        """The lifecycle state of each node that responded, keyed by pod name."""
        return {pod.name: pod.standing for pod in self.pods if pod.standing is not None}


def observe(record: Record | None, site: Site) -> Record:
    """Merge the installation's observed state into the cluster record, without making any recovery decisions."""
    listed = era_among(site.origin, site.data.get(KEY_CLUSTERS, "").split())
    if record is None:
        shown = era_among(site.origin, [site.shown_cluster])
        record = Record(installation=site.installation, era=max(0, shown), founded=shown)
    elif record.installation != site.installation and NO_ERA < listed < record.founded and listed == _voting_era(site):
        # An earlier release has reinstalled the cluster. Adopt its era: stopping a quorum that is already running would
        # fix nothing.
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
    """Return the record updated with the newest membership that any pod reports, including each member's host."""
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
    hosts = {one.identity: one.host for one in record.members}
    hosts |= {pod.standing.member: pod.host for pod in site.pods if pod.standing is not None}
    of_pods = {pod.name: pod.host for pod in site.pods}
    found = (
        RecordedMember(name, identity, hosts.get(identity) or of_pods.get(name, ""))
        for name, identity in sorted(members)
    )
    return replace(record, members=tuple(found), epoch=epoch)


def _voting_era(site: Site) -> int | None:
    """Return the era (cluster generation) in which a majority of the pods are voting, or None if there is none."""
    eras = Counter(_era_of(one) for one in site.answers.values() if one.state == VOTING)
    return next((era for era, count in eras.items() if 2 * count > site.size), None)


def _era_of(standing: Standing) -> int:
    return standing.mark if standing.configuration is None else standing.configuration.era


def works(record: Record, site: Site, *, counts_ready: bool = False) -> bool:
    """Return whether a majority of the members are voting in the latest era (cluster generation).

    If ``counts_ready`` is true, pods that are Ready but did not respond are assumed to be voting.
    """

    def votes(pod: PodReport) -> bool:
        if pod.standing is None:
            return counts_ready and pod.is_ready
        return pod.standing.state == VOTING and _era_of(pod.standing) >= record.founded

    return 2 * sum(map(votes, site.pods)) > (len(record.members) or site.size)


def era_among(origin: str, clusters: Iterable[str]) -> int:
    """Return the highest era (cluster generation) whose UUID is in ``clusters``, or ``NO_ERA`` if none matches.

    Each era's UUID is derived from ``origin``, the cluster's original UUID.
    """
    left = {one.lower() for one in clusters if one}
    found = NO_ERA
    for era in range(ERAS_SEARCHED_MAX):
        if not left:
            break
        if (cluster := cluster_of(origin, era)) in left:
            left = left - {cluster}
            found = era
    return found


def node_settings(record: Record, site: Site) -> dict[str, str]:
    """Return the ConfigMap data that passes the cluster record to the nodes.

    The data lists the clusters that have already been bootstrapped. If an administrator removes an entry from this
    list, the entry is not added back while the quorum is unavailable.
    """
    data = {key: value for key, value in site.data.items() if key not in (KEY_LOCKS_ENDED, KEY_RESTART)}
    if record.founded > NO_ERA and (KEY_CLUSTERS not in data or works(record, site)):
        clusters = (site.origin, *data.get(KEY_CLUSTERS, "").split(), cluster_of(site.origin, record.founded))
        data[KEY_CLUSTERS] = "".join(f"{one}\n" for one in dict.fromkeys(clusters))
    if record.has_begun and record.longest_grant_ms:
        data[KEY_LONGEST] = f"{record.longest_grant_ms / 1_000:.3f}".rstrip("0").rstrip(".")
    if record.era or KEY_ERA in data:
        data[KEY_ERA] = str(record.era)
    return data


def _number(text: str) -> float:
    """Parse a number from the ConfigMap. Return 0 if the value is invalid, for example after a manual edit."""
    text = text.strip()
    return float(text) if text.isascii() and text.replace(".", "", 1).isdigit() and len(text) < 16 else 0.0
