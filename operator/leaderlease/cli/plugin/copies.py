"""``get`` for a user who may not reach the nodes: shows the operator's copy, the status of each LeaderLease."""

import asyncio
import time
from typing import Final

import click

from leaderlease.base.parsing.names import split_part
from leaderlease.cli import get
from leaderlease.cli.output import show
from leaderlease.cli.plugin.kubectl import Forbidden, Kubectl
from leaderlease.cli.plugin.quorums import LEASES
from leaderlease.cli.plugin.settings import Settings
from leaderlease.cli.why import EXIT_CODES
from leaderlease.controller.kube.conditions import TRUE, ConditionType
from leaderlease.controller.kube.lease_status import lease_status
from leaderlease.controller.kube.resource import LEADER_LEASE, Json, lease_named
from leaderlease.controller.kube.specs import declaration, lease_spec
from leaderlease.controller.kube.timestamps import milliseconds
from leaderlease.diagnosis.explanation import JobListing
from leaderlease.errors import ConfigError, ConnectionFailed, LeaderLeaseError, QuorumUnavailable
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo, Transition

WATCH_PAUSE_S: Final = 2.0
"""How often ``get --watch`` reads the LeaderLeases."""
UNKNOWN: Final = "unknown"
"""The state of a lease whose quorum does not answer the operator."""
COPY: Final = "you may not reach the nodes, so this is the operator's copy, which is out of date while no operator runs"


async def read_lease(settings: Settings, name: str) -> Json:
    """Read the LeaderLease of a single lease.

    Raises:
        Forbidden: The user may not read it, or the name is that of a set or of a part, which only the nodes know.
        KubectlError: It does not exist, or cannot be read.
        ConfigError: It belongs to another quorum than ``--quorum``.
    """
    parent, part = split_part(name.removesuffix("/"))
    namespace, _, short = parent.partition("/")
    body: Json = await settings.kubectl.json("get", f"--namespace={namespace}", "--", LEASES, short)
    spec = lease_spec(body)
    if spec.is_set or part or name.endswith("/"):
        raise Forbidden(
            f"{name}: only the nodes know keys and shards (`kubectl leaderlease why {parent}` has a summary)"
        )
    if settings.quorum not in ("", spec.quorum):
        raise ConfigError(f"--quorum: {name} belongs to the quorum {spec.quorum}, not to {settings.quorum}")
    return body


def info_of(body: Json) -> LeaseInfo:
    """Return a lease as the status shows it. That has no nonce, remaining time or candidates."""
    status = lease_status(body)
    spec = declaration(lease_spec(body), ())
    holder = Holder(status.holder.identity, status.holder.pod_uid, "") if status.holder else None
    is_known = status.condition(ConditionType.QUORUM_AVAILABLE).status == TRUE
    return LeaseInfo(
        name=lease_named(LEADER_LEASE.name, body["metadata"]),
        state="held" if holder else "vacant" if is_known else UNKNOWN,
        holder=holder,
        term=status.current_term,
        duration_ms=spec.duration_ms,
        remaining_ms=None,
        acquired_at_ms=milliseconds(status.acquire_time) or 0,
        preference=spec.preference,
        lock_delay_ms=spec.lock_delay_ms,
    )


def known_info(body: Json) -> LeaseInfo:
    """Like ``info_of``, but fail as the nodes would if the quorum does not answer.

    Raises:
        ConnectionFailed, QuorumUnavailable: The operator does not know the holder.
    """
    info = info_of(body)
    if info.state != UNKNOWN:
        return info
    found = lease_status(body).condition(ConditionType.QUORUM_AVAILABLE)
    text = f"{info.name}: the holder is unknown: {found.message or 'no operator has written the status'}"
    is_silent = not found or EXIT_CODES.get(found.reason) == ConnectionFailed.exit_code
    raise ConnectionFailed(text) if is_silent else QuorumUnavailable(text)


async def show_copies(settings: Settings, name: str | None, *, is_watching: bool) -> None:
    """Show the lease ``name``, or the leases of the chosen namespace, in the form of ``leaderlease get``."""
    namespace = await settings.chosen_namespace() if name is None else ""

    async def read() -> list[Json]:
        if name is not None:
            return [await read_lease(settings, name)]
        return [
            one for one in await _list(settings.kubectl, namespace) if settings.quorum in ("", lease_spec(one).quorum)
        ]

    bodies = await read()
    if is_watching:
        click.echo(COPY, err=True)
        stream = get.change_stream(settings.output)
        shown: dict[str, LeaseInfo] = {}
        while True:
            for body in bodies:
                info = info_of(body)
                if change := change_of(body, shown.get(info.name)):
                    get.show_change(stream, change)
                    shown[info.name] = info
            await asyncio.sleep(WATCH_PAUSE_S)
            bodies = await read()
    if name is None:
        specs = {info_of(one).name: declaration(lease_spec(one), ()) for one in bodies}
        found = [info for info in map(info_of, bodies) if info.term and not specs[info.name].is_set]
        sets = {name: spec for name, spec in specs.items() if spec.is_set}
        note = COPY if found or sets else f"no leases have been held yet; {COPY}"
        get.show_items(settings.output, found, specs, JobListing(note=note), is_summary=True)
    elif (info := known_info(bodies[0])).term:
        click.echo(COPY, err=True)
        show(settings.output, info, get.lease_table([info], {}), [name])
    else:
        raise LeaderLeaseError(f"{name}: the lease has never been held; `kubectl leaderlease why {name}` explains it")


def change_of(body: Json, before: LeaseInfo | None) -> Transition | None:
    """Return what has happened to a lease since ``before`` was shown, or None if there is nothing to show."""
    info = info_of(body)
    if not info.term or info.state == UNKNOWN or (before and (before.term, before.holder) == (info.term, info.holder)):
        return None
    ends = {entry.term: entry for entry in lease_status(body).history or ()}
    kind, at_ms = "state" if before is None else "resync", None
    if before is not None and info.holder is not None and info.term == before.term + 1:
        is_handed_over = before.term in ends and ends[before.term].reason == "Transferred"
        kind, at_ms = "transferred" if is_handed_over else "acquired", info.acquired_at_ms
    elif before is not None and info.term == before.term and (end := ends.get(info.term)) and end.end_time:
        kind = end.reason.lower() if end.reason in ("Released", "Expired", "Revoked") else kind
        at_ms = milliseconds(end.end_time)
    at_ms = at_ms or round(time.time() * 1_000)
    return Transition(0, name=info.name, kind=kind, term=info.term, holder=info.holder, at_ms=at_ms)


async def _list(kubectl: Kubectl, namespace: str) -> list[Json]:
    where = f"--namespace={namespace}" if namespace else "--all-namespaces"
    items: list[Json] = (await kubectl.json("get", where, LEASES))["items"]
    return items
