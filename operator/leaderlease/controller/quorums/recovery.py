"""Pure functions that plan a cluster's initial bootstrap or recovery from its record and pods (F6 to F8).

Each recovery starts a new era, which is a new generation of the cluster.

- A plan either changes the record or acts on the stored record. Every decision is therefore stored before it takes
  effect, and any operator replica can take the next step.
- Each ``give-up`` annotation value is evaluated once. The value is rejected if a majority of the nodes are voting or
  Ready, unless it states that the disks were restored.
- A new era is higher than every era that was recorded or is known to a node. All pods restart to enter it.
- Permission to bootstrap an era is given once, and only if all founding members are ready and have blank disks.
- A new era starts automatically only after a reinstallation, and only if all members report blank disks and their
  former hosts are Ready.
- The ``locks-ended`` annotation applies to a single era. The value ``true`` is bound to an era when the operator first
  sees it.
"""

import shlex
from collections.abc import Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from leaderlease.controller.kube.conditions import Reason
from leaderlease.controller.kube.resource import GROUP
from leaderlease.controller.quorums.record import (
    KEY_LOCKS_ENDED,
    GiveUpVerdict,
    PodReport,
    Record,
    RecordedMember,
    Site,
    era_among,
    node_settings,
    observe,
    works,
)
from leaderlease.conventions.eras import cluster_of
from leaderlease.wire.standing import NO_ERA, STOPPED, Permit

ANNOTATION_GIVE_UP: Final = f"{GROUP}/give-up"
"""LeaderQuorum annotation: the clusterUID of the lost cluster, optionally followed by ``/`` and any suffix."""
ANNOTATION_LOCKS_ENDED: Final = f"{GROUP}/locks-ended"
"""LeaderQuorum annotation which confirms that all holders of permanent locks from earlier eras have stopped.

The value is an era number or ``true``.
"""
RESTORED: Final = "restored"
BARE: Final = "true"
VERDICTS_MAX: Final = 32
VALUE_CHARS_MAX: Final = 128
"""Maximum number of characters of a ``give-up`` value that are compared and stored."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The next step in bootstrapping or recovering a cluster.

    If ``record`` differs from the stored record, the caller stores it with compare-and-swap and plans again. Otherwise
    the caller writes ``data``, restarts the pods in ``restart``, and sends ``permit`` to all pods.

    Attributes:
        data: The contents of the nodes' ConfigMap, or None if writing it would start an era that is not yet recorded.
        unready_hosts: The hosts that must become Ready before a reinstallation can start the next era.
        verdict: The decision on the current ``give-up`` annotation value.
        confirms: The era for which an administrator has confirmed that earlier permanent lock holders have stopped.
        reason: The condition reason that explains the missing majority, or empty if the record does not explain it.
        message: A human-readable form of ``reason``, including what to do next.
        command: The kubectl command that abandons the lost cluster, using a previously unused ``give-up`` value.
    """

    record: Record
    data: dict[str, str] | None = None
    restart: tuple[PodReport, ...] = ()
    permit: Permit | None = None
    verdict: GiveUpVerdict | None = None
    confirms: int | None = None
    unready_hosts: tuple[str, ...] = ()
    reason: Reason | Literal[""] = ""
    message: str = ""
    command: str = ""

    @property
    def era(self) -> int:
        """The era (cluster generation) that the pods are configured with at startup."""
        return self.record.era

    @property
    def refusal(self) -> str:
        """Why the recovery request in the ``give-up`` annotation was rejected, and what to do next.

        The message is empty if the request was not rejected.
        """
        if self.verdict is None or not self.verdict.refusal:
            return ""
        return (
            f"{ANNOTATION_GIVE_UP}={self.verdict.value} was refused, and never takes effect: {self.verdict.refusal}. "
            f"If all disks were restored, its value must end in /{RESTORED}. Otherwise remove the annotation; or, if a "
            f"majority is lost: {self.command}"
        )


def plan_recovery(stored: Record | None, site: Site) -> Plan:
    """Plan the next bootstrap or recovery step from the stored cluster record and the observed state."""
    record = observe(stored, site)
    record = _bind_bare(record, site, is_new=stored is None)
    record = _judge_give_up(record, site, is_new=stored is None)
    unready_hosts: tuple[str, ...] = ()
    if _is_reinstalled_blank(record, site) and not (unready_hosts := _unready_hosts(record, site)):
        record = _begin_era(record, site)
    record = _permit(_retry_vetoed(record, site), site)
    data = node_settings(record, site)
    command = annotate_command(site.quorum, ANNOTATION_GIVE_UP, fresh_value(record, site.origin))
    verdict = next((one for one in record.verdicts if one.value == _give_up_value(site)), None)
    plan = Plan(record=record, verdict=verdict, unready_hosts=unready_hosts, command=command)
    if record != stored:
        return plan if record.is_founding else replace(plan, data=data)
    reason, message = _explain(record, site, unready_hosts, command)
    identities = tuple(sorted(one.identity for one in record.members))
    return replace(
        plan,
        data=data,
        restart=tuple(pod for pod in site.pods if _must_restart(record, site, pod)),
        permit=Permit(record.era, identities) if record.is_permitted else None,
        confirms=_confirmed(record, site),
        reason=reason,
        message=message,
    )


def fresh_value(record: Record, origin: str) -> str:
    """Return an unused value for the ``give-up`` annotation, which requests a disaster recovery.

    The value is the latest cluster's UUID, with a numeric suffix if that UUID has been used before.
    """
    cluster = cluster_of(origin, max(0, record.founded))
    judged = {one.value for one in record.verdicts}
    values = (cluster, *(f"{cluster}/{number}" for number in range(2, VERDICTS_MAX + 2)))
    return next(value for value in values if value not in judged)


def annotate_command(quorum: str, annotation: str, value: object) -> str:
    """Return the kubectl command that sets an annotation on a LeaderQuorum."""
    return shlex.join(("kubectl", "annotate", "--overwrite", "leaderquorum", quorum, f"{annotation}={value}"))


# --- give-up (F6) --------------------------------------------------------------------------------------------


def _give_up_value(site: Site) -> str:
    return site.give_up.strip().lower()[:VALUE_CHARS_MAX]


def _judge_give_up(record: Record, site: Site, *, is_new: bool) -> Record:
    value = _give_up_value(site)
    if not value or any(one.value == value for one in record.verdicts):
        return record
    cluster, _, suffix = value.partition("/")
    era = era_among(site.origin, [cluster])
    if is_new and NO_ERA < era < record.era:
        # An operator of an earlier release has already acted on this value.
        return replace(record, verdicts=(GiveUpVerdict(value),))
    refusal = ""
    if site.refused is not None and site.refused.value == value:
        refusal = site.refused.refusal
    elif not max(0, record.founded) <= era <= record.era:
        present = cluster_of(site.origin, max(0, record.founded))
        refusal = f"{cluster} is not the cluster of these nodes, which is {present}"
    elif suffix != RESTORED and works(record, site, counts_ready=True):
        refusal = "when it was set, a majority of the nodes answered or was Ready"
    elif not site.may_found:
        refusal = "the nodes may not begin an era: set quorum.bootstrap=true first"
    record = replace(record, verdicts=(*record.verdicts, GiveUpVerdict(value, refusal))[-VERDICTS_MAX:])
    return record if refusal else _begin_era(record, site)


def _begin_era(record: Record, site: Site) -> Record:
    before = site.predecessor or Record()
    era = 1 + max(record.highest, before.highest)
    is_bare_unused = record.bare_era is not None and record.bare_era > record.founded and not record.is_permitted
    return replace(
        record,
        installation=site.installation,
        era=era,
        highest=era,
        is_permitted=False,
        longest_grant_ms=max(record.longest_grant_ms, before.longest_grant_ms),
        restart=tuple((pod.name, pod.uid) for pod in site.pods),
        bare_era=era if is_bare_unused else record.bare_era,
    )


def _must_restart(record: Record, site: Site, pod: PodReport) -> bool:
    if (pod.name, pod.uid) in record.restart:
        return True
    # A pod may have started between the decision and the write of its settings.
    standing = pod.standing
    if standing is None or not record.is_founding:
        return False
    has_other_peers = bool(site.founders and standing.founders) and set(site.founders) != set(standing.founders)
    return standing.era < record.era or has_other_peers


def _retry_vetoed(record: Record, site: Site) -> Record:
    """Schedule another restart for pods whose cluster bootstrap was blocked by an outdated pod (F3).

    This applies if the outdated pod was not one of the new cluster's initial members and was itself about to be
    restarted.
    """
    if not record.is_founding or any((pod.name, pod.uid) in record.restart for pod in site.pods):
        return record
    vetoed = [
        pod
        for pod in site.pods
        if pod.standing is not None
        and any(pod.standing.veto.startswith(f"{name} at ") for name, _ in record.restart)
        and set(pod.standing.founders) <= site.answers.keys()
    ]
    return replace(record, restart=tuple((pod.name, pod.uid) for pod in vetoed)) if vetoed else record


# --- a new installation, and the permit (F7) -----------------------------------------------------------------


def _is_reinstalled_blank(record: Record, site: Site) -> bool:
    """Return whether a cluster that may already have granted leases has been reinstalled with empty disks."""
    if record.has_begun:
        is_begun_already = record.is_founding and not record.is_permitted
        if record.installation == site.installation or is_begun_already:
            return False
    elif site.predecessor is None:
        return False
    answers = site.answers
    identities = {one.identity for one in record.members}
    return (
        site.may_found
        and len(answers) >= site.size
        and all(one.name in answers for one in record.members)
        and not any(one.has_data or one.member in identities for one in answers.values())
    )


def _unready_hosts(record: Record, site: Site) -> tuple[str, ...]:
    """Return the previous installation's hosts that are not Ready. An old node may still be running on them."""
    before = site.predecessor if site.predecessor and site.predecessor.highest >= record.highest else Record()
    return tuple(sorted({one.host for one in (*record.members, *before.members)} - site.ready_hosts))


def _permit(record: Record, site: Site) -> Record:
    if not record.is_founding or record.is_permitted or not site.may_found:
        return record
    if site.predecessor is not None and not record.has_begun:
        return record
    ready = {
        pod.name: (pod, standing)
        for pod in site.pods
        if (standing := pod.standing) is not None and not _must_restart(record, site, pod)
        if standing.is_ready and not standing.has_data and standing.era == record.era
    }
    if not ready or any(set(standing.founders) != ready.keys() for _, standing in ready.values()):
        return record
    members = tuple(RecordedMember(name, standing.member, pod.host) for name, (pod, standing) in sorted(ready.items()))
    return replace(record, installation=site.installation, members=members, epoch=0, is_permitted=True)


# --- permanent locks (F8) ------------------------------------------------------------------------------------


def _bind_bare(record: Record, site: Site, *, is_new: bool) -> Record:
    if site.locks_ended.strip().lower() != BARE:
        return replace(record, bare_era=None)
    is_working = works(record, site, counts_ready=True)
    if record.bare_era is not None:
        # If the quorum works, the annotation was set during an outage that ended without a new era.
        return replace(record, bare_era=min(record.bare_era, record.era)) if is_working else record
    is_left_over = is_new and site.data.get(KEY_LOCKS_ENDED) == BARE
    is_for_next_era = not (is_working or record.is_founding or is_left_over)
    return replace(record, bare_era=record.highest + 1 if is_for_next_era else record.era)


def _confirmed(record: Record, site: Site) -> int | None:
    is_named = site.locks_ended.strip() == str(record.era)
    return record.era if record.era and (is_named or record.bare_era == record.era) else None


# --- what the status says ------------------------------------------------------------------------------------


def disks_lost(command: str, names: Sequence[str] = ()) -> str:
    """Return a status message that reports the loss of a majority of the disks and explains how to recover."""
    whose = f" ({', '.join(names)})" if names else ""
    return (
        f"too many disks are lost{whose}, and the cluster does not start again by itself, because old holders may "
        f"still work. To continue with the same leases: {command} (see `leaderlease help disks`)"
    )


def _explain(
    record: Record, site: Site, unready_hosts: tuple[str, ...], command: str
) -> tuple[Reason | Literal[""], str]:
    """Return a condition reason and message that explain why the quorum has no majority.

    Both strings are empty if the cause is unknown.
    """
    step = f"{command} (see `leaderlease help disks`)"
    if unready_hosts:
        hosts = ", ".join(host or "an unknown host" for host in unready_hosts)
        return Reason.DISKS_LOST, (
            f"all disks are blank, and nodes of the earlier installation may still run on {hosts}, which the operator "
            f"does not see as Ready. If they have stopped: {step}"
        )
    if (not record.is_founding or record.is_permitted) and (lost := _lost_majority(record, site)):
        is_blank = not any(one.has_data for one in site.answers.values()) and len(lost) < len(record.members)
        if is_blank and record.installation != site.installation and site.may_found:
            silent = ", ".join(one.name for one in record.members if one.name not in lost)
            return (
                Reason.NEW_ERA,
                f"a new era begins if the disks of {silent} are blank, too. If no answer comes: {step}",
            )
        return Reason.DISKS_LOST, disks_lost(command, lost)
    if record.is_founding and record.era:
        first = next((f" {name}: {one.reason}." for name, one in site.answers.items() if one.veto), "")
        silent = ", ".join(pod.name for pod in site.pods if pod.standing is None)
        return Reason.NEW_ERA, (
            f"era {record.era} begins when all nodes have restarted and waited {record.longest_grant_ms / 1_000:g} s, "
            f"the longest lease.{first}{f' No answer from {silent}.' if silent else ''} If it is stuck: {step}"
        )
    return "", ""


def _lost_majority(record: Record, site: Site) -> list[str]:
    """Return the members known to have lost their disks, or an empty list if the rest can form a majority (F2)."""
    identities = {one.name: one.identity for one in record.members}

    def is_lost(pod: PodReport) -> bool:
        standing = pod.standing
        if standing is None:
            return pod.is_disk_lost
        if standing.state == STOPPED:
            return True
        return standing.member != identities[pod.name] if identities else not standing.has_data

    lost = [pod.name for pod in site.pods if (not identities or pod.name in identities) and is_lost(pod)]
    return lost if 2 * len(lost) >= (len(identities) or site.size) and not works(record, site) else []
