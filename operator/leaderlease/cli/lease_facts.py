"""Asks the nodes for the facts about one lease.

- Every endpoint and every announced member is asked, because a node knows only its own candidates.
- Once a majority has confirmed the lease, a silent node delays each round of questions by at most
  ``STRAGGLERS_S``, or ``STRAGGLERS_FACTOR`` times as long as that took.
- The record of a scheduled job is read beside the details. A node that cannot report it still explains the lease.
"""

import asyncio
import contextlib
import time
from typing import Final

import msgspec

from leaderlease.base.net.reasons import NO_MAJORITY, reason_at
from leaderlease.base.parsing.names import split_part
from leaderlease.cli.connection import Connection
from leaderlease.cli.findings import settings_warnings
from leaderlease.cli.member_discovery import KnownEndpoints
from leaderlease.cli.survey import ask_each, ask_standings, ask_state
from leaderlease.client.queries import list_first, read_details, read_last_held, read_record, read_with_session
from leaderlease.client.sdk import Client
from leaderlease.diagnosis import holders
from leaderlease.diagnosis.explanation import JobListing, Leader, Term
from leaderlease.diagnosis.facts import Facts, LeaseFacts, NodeFacts
from leaderlease.diagnosis.jobs import read_jobs
from leaderlease.diagnosis.sets import PAGES_MAX, Parts, read_parts
from leaderlease.diagnosis.similar import similar_leases
from leaderlease.diagnosis.terms import last_renewal, terms_in
from leaderlease.errors import ConfigError, LeaderLeaseError, LeaseRefused
from leaderlease.wire.session import CANDIDATES_SHOWN, Details, LeaseInfo, NodeStatus
from leaderlease.wire.session.job_records import JobRecord
from leaderlease.wire.session.queries import ASKED, LastHeld

STRAGGLERS_S: Final = 1.5
STRAGGLERS_FACTOR: Final = 3
"""A node in another region needs its handshakes, and one more round trip for each question."""
NAMES_TIMEOUT_S: Final = 2.0
"""How long each search for similar or related names may take."""
RECORD_TIMEOUT_S: Final = 1.5
"""How long a node may take for the record of a job. It needs longer only while the members disagree."""
IN_TRANSITION: Final = "in transition"


class _Answer(msgspec.Struct, frozen=True):
    """What one node has said. ``details`` is None unless the node has read the lease from a majority.

    ``record`` is None if the node has not answered that question. Only a set of keys has a ``listing``. ``read_at_ms``
    is when ``info`` was read.
    """

    endpoint: str
    status: NodeStatus | None = None
    info: LeaseInfo | None = None
    details: Details | None = None
    failure: str = ""
    parts: Parts | None = None
    record: JobRecord | None = None
    listing: JobListing | None = None
    read_at_ms: int = 0
    last_held: LastHeld | None = None


async def ask_nodes(connection: Connection, name: str) -> Facts:
    """Return what the nodes know about a lease. Nodes that fail are facts, too.

    Raises:
        LeaseRefused: This client may not read the lease.
        ConfigError: A setting of the connection is invalid.
    """
    answers = await _ask_all(connection, name)
    directory = KnownEndpoints(connection)
    if await directory.complete({one.endpoint: one.status for one in answers if one.status}):
        connection = directory.connection
        answers = await _ask_all(connection, name)
    confirmed = [one for one in answers if one.details is not None]
    statuses = {one.status.member: one.status for one in confirmed if one.status is not None}
    if len({status.cluster for status in statuses.values()}) != 1:
        nodes = await asyncio.gather(*(_with_state(connection, one) for one in answers))
        return Facts(name=name, nodes=tuple(nodes), last_held=holders.latest(one.last_held for one in answers))
    details = [one.details for one in confirmed if one.details is not None]
    latest = max(confirmed, key=_recency)
    lease = _lease_facts(latest.info, details, read_at_ms=latest.read_at_ms)
    terms = [term for one in details for term in terms_in(one.transitions)]
    if (info := latest.info) is not None:
        holder = info.holder.name if info.holder is not None else ""
        terms.append(Term(info.term, holder, acquired_at_ms=(info.acquired_at_ms or None) if holder else None))
    unasked = sorted({name for one in statuses.values() for name, member, _, _ in one.peers if member not in statuses})
    names: frozenset[str] = frozenset()
    if lease.spec is None and lease.holder is None:
        may_be_automatic = lease.is_automatic
        names = await _other_names(connection, latest.endpoint, split_part(name)[0], may_be_automatic=may_be_automatic)
    notes = _notes(confirmed, unasked)
    listing = _best_listing(confirmed)
    if listing is not None and listing.note:
        notes += (listing.note,)
    if any(status.learners for status in statuses.values()):
        # A learner may be a cloned host, which only the warnings of the nodes reveal.
        notes += tuple(map(connection.advise, settings_warnings(await ask_standings(connection, STRAGGLERS_S))))
    facts = Facts(
        name=name,
        lease=lease,
        parts=_best_parts([latest, *confirmed]),
        record=max((one.record for one in confirmed if one.record), key=_progress, default=None),
        jobs=listing.if_known if listing is not None else None,
        added_jobs=listing.added if listing is not None else {},
        nodes=tuple(NodeFacts(one.endpoint, one.status, failure=one.failure) for one in answers),
        unasked=tuple(unasked),
        applicants=tuple(who for one in details for who in one.applicants),
        endpoint_refusals=tuple(refusal for one in details for refusal in one.endpoint_refusals),
        refused_clients=tuple(
            (one.status.name, who)
            for one in confirmed
            if one.status and one.details
            for who in one.details.refused_clients
        ),
        names=names,
        terms=tuple(terms),
        step_downs=tuple(asked for one in details for asked in one.transitions if asked.kind == ASKED),
        now_ms=_now_ms(),
        agreed_ms=max(one.agreed_ms for one in details),
        notes=notes,
    )
    return await _with_relatives(connection, latest.endpoint, facts, lease)


def _now_ms() -> int:
    return round(time.time() * 1_000)


async def _with_relatives(connection: Connection, endpoint: str, facts: Facts, lease: LeaseFacts) -> Facts:
    """Add how the names above and below a vacant lease are used. Advice to declare it must not end that use."""
    spec = lease.spec
    is_unused_key = spec is not None and spec.keys and facts.part and not lease.term
    if lease.holder is not None or not (spec is None or is_unused_key):
        return facts
    with contextlib.suppress(LeaderLeaseError, TimeoutError):
        async with asyncio.timeout(NAMES_TIMEOUT_S), _connected(connection, endpoint) as client:
            if is_unused_key:
                listing = await read_jobs(client, f"{facts.parent}/", with_added=True)
                keys = tuple(split_part(name)[1] for name in (*listing.jobs, *listing.added))
                return msgspec.structs.replace(facts, other_jobs=keys)
            if facts.part:
                info, details = await asyncio.gather(client.get(facts.parent), read_details(client, facts.parent))
                return msgspec.structs.replace(facts, whole=_lease_facts(info, [details], read_at_ms=_now_ms()))
            parts, _ = await list_first(client, f"{facts.name}/", PAGES_MAX)
            return msgspec.structs.replace(facts, has_held_parts=any(one.holder is not None for one in parts))
    return facts


async def _with_state(connection: Connection, answer: _Answer) -> NodeFacts:
    state = await ask_state(connection, answer.endpoint)
    told = state.standing
    standing = told and msgspec.structs.replace(told, reason=connection.advise(told.reason))
    return NodeFacts(answer.endpoint, answer.status, standing, answer.failure, state.is_too_old)


async def _ask_all(connection: Connection, name: str) -> list[_Answer]:
    is_confirmed = asyncio.Event()

    async def ask(connection: Connection, endpoint: str) -> _Answer:
        try:
            answer = await _ask_node(connection, endpoint, name)
        except (ConfigError, LeaseRefused) as error:
            if not is_confirmed.is_set():
                raise
            return _Answer(endpoint, failure=str(error))
        if answer.details is not None:
            is_confirmed.set()
        return answer

    answers = await ask_each(connection, ask, patience_s=STRAGGLERS_S, after=is_confirmed, factor=STRAGGLERS_FACTOR)
    return [answers.get(one) or _Answer(one, failure="no answer in time") for one in connection.endpoints]


def _connected(connection: Connection, endpoint: str) -> contextlib.AbstractAsyncContextManager[Client]:
    """Connect to one node. A single endpoint may be a load balancer, so its client may move to another node."""
    return connection.connected([endpoint] if len(connection.endpoints) > 1 else None)


async def _ask_node(connection: Connection, endpoint: str, name: str) -> _Answer:
    status = None
    try:
        async with _connected(connection, endpoint) as client:
            status = await client.status()
            if not status.is_quorum_available:
                return _Answer(endpoint, status, failure=NO_MAJORITY, last_held=await read_last_held(client, name))
            info, read_at_ms = await read_with_session(client, name), _now_ms()
            details, record = await asyncio.gather(read_details(client, name), _read_record(client, name))
            if record is not None and record.lacks_result and (info is None or info.holder is None):
                # The job may have started between the two reads. It would then be reported as unfinished.
                info, read_at_ms = await client.get(name), _now_ms()
                record = await _read_record(client, name)
            answer = _Answer(endpoint, status, info, details, record=record, read_at_ms=read_at_ms)
            parent, part = split_part(name)
            spec = details.spec
            is_vacant = info is None or info.holder is None
            if spec is not None and (spec.shards and is_vacant if part else spec.is_set):
                parts = await read_parts(client, parent, spec, finds_stall=not part and spec.shards > 0)
                listing = await read_jobs(client, f"{name}/", with_added=True) if spec.keys else None
                return msgspec.structs.replace(answer, parts=parts, listing=listing)
            return answer
    except ConfigError, LeaseRefused:
        raise
    except LeaderLeaseError as error:
        return _Answer(endpoint, status, failure=reason_at(endpoint, error))


async def _read_record(client: Client, name: str) -> JobRecord | None:
    try:
        async with asyncio.timeout(RECORD_TIMEOUT_S):
            return await read_record(client, name)
    except LeaseRefused:
        return JobRecord()
    except LeaderLeaseError, TimeoutError:
        return None


def _recency(answer: _Answer) -> tuple[int, bool, bool, bool, int]:
    """Order the reads of one lease by time: a term is first granted, then held, then silent, then vacant.

    Among equals, one that has found a session of the holder counts. The others may not reach that node.
    """
    info = answer.info
    if info is None:
        return (0, False, False, False, 0)
    session = 2 if info.is_connected else info.is_connected is not None
    return (info.term, info.state != IN_TRANSITION, info.holder is None, info.silent_ms is not None, session)


def _progress(record: JobRecord) -> tuple[tuple[int, int], bool, int]:
    """Order the reads of one record by time. Of an added job, only some nodes may report the time."""
    return (record.rank, record.is_only_added, record.added_s)


def _best_parts(answers: list[_Answer]) -> Parts | None:
    """Return the parts as the first node lists them that reaches the most members. A broken link hides grants."""
    listed = (one for one in answers if one.parts is not None)
    best = max(listed, key=lambda one: one.status.members_healthy if one.status is not None else 0, default=None)
    return best.parts if best is not None else None


def _best_listing(answers: list[_Answer]) -> JobListing | None:
    """Return a current list of jobs if any node has one. Another may still be catching up."""
    listings = (one.listing for one in answers if one.listing is not None)
    return max(listings, key=lambda one: (not one.note, len(one.jobs), len(one.added)), default=None)


def _lease_facts(info: LeaseInfo | None, details: list[Details], *, read_at_ms: int) -> LeaseFacts:
    spec = details[0].spec
    is_automatic = any(one.is_automatic for one in details)
    if info is None:
        return LeaseFacts(spec=spec, is_automatic=is_automatic, is_idle=all(one.is_idle for one in details))
    renewed_at_ms = last_renewal(info, now_ms=read_at_ms)
    return LeaseFacts(
        spec=spec,
        is_automatic=is_automatic,
        holder=Leader(info.holder.name, info.holder.pod_uid) if info.holder is not None else None,
        term=info.term,
        is_permanent=info.duration_ms is None,
        is_changing=info.state == IN_TRANSITION,
        is_in_lock_delay=info.is_in_lock_delay,
        expired_at_ms=renewed_at_ms and renewed_at_ms + (info.duration_ms or 0),
        renewed_at_ms=renewed_at_ms,
        remaining_ms=info.remaining_ms,
        is_unrenewed=all(one.is_unrenewed for one in details),
        is_connected=info.is_connected,
        disconnected_ms=info.disconnected_ms,
    )


def _notes(confirmed: list[_Answer], unasked: list[str]) -> tuple[str, ...]:
    notes = []
    if unasked:
        notes.append(f"candidates at {', '.join(unasked)} are not listed: no answer, or not among the endpoints")
    if any(one.info is not None and len(one.info.candidates) >= CANDIDATES_SHOWN for one in confirmed):
        notes.append(f"a node lists only its first {CANDIDATES_SHOWN} candidates")
    if all(one.record is None for one in confirmed):
        notes.append("no node has said in time whether this is a scheduled job; repeat the command")
    return tuple(notes)


async def _other_names(connection: Connection, endpoint: str, name: str, *, may_be_automatic: bool) -> frozenset[str]:
    """Return the usable names of the lease's namespace, and if none is similar, those of all namespaces.

    The jobs of the namespace come last, because their list can take longest.

    The nodes still list a lease after its declaration was withdrawn. It is usable only with ``--auto-declare``.
    """
    names: set[str] = set()
    with contextlib.suppress(LeaderLeaseError, TimeoutError):
        async with asyncio.timeout(NAMES_TIMEOUT_S), _connected(connection, endpoint) as client:
            namespace = name.partition("/")[0] + "/"
            for prefix in (namespace, ""):
                if may_be_automatic:
                    names.update(info.name for info in await client.list(prefix, recent=True))
                names.update(await _declared_names(client, prefix, name))
                if similar_leases(name, names):
                    break
            listing = await read_jobs(client, namespace, with_added=True)
            names.update(listing.jobs, listing.added)
    return frozenset(names)


async def _declared_names(client: Client, prefix: str, name: str) -> list[str]:
    try:
        return list(await client.declared(prefix))
    except LeaseRefused:
        # A pod may list only the leases of its namespace that have been held, and read their declarations one by one.
        similar = similar_leases(name, [info.name for info in await client.list(prefix, recent=True)])
        return [other for other in similar if (await client.declaration(other)).spec is not None]
