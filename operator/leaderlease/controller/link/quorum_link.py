"""The connection to a quorum: its decisions, declarations and state, over one session.

Rule 1: ``lease_histories`` follows the leases. After an outage and in a new era, everything is read again.
Rule 2: the state of the nodes is read once a second, and reported when two answers in a row agree.
Rule 3: a quorum without any known member was recreated, and its terms start at 1: the decisions of the previous one are
        dropped. Member uuids show this, because the cluster's uuid belongs to the installation.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import Any, Final

import msgspec

import leaderlease
from leaderlease.client.queries import declare_spec
from leaderlease.client.quorum import Quorum
from leaderlease.client.sdk import Client
from leaderlease.client.transport.standing import ask_standing
from leaderlease.controller.link.endpoints import member_endpoints, pod_endpoints
from leaderlease.controller.link.lease_histories import LeaseHistories
from leaderlease.controller.link.quorum_view import LeaseHistory, QuorumView, learners_of, view_of
from leaderlease.errors import ConnectionFailed, LeaderLeaseError, LeaseRefused
from leaderlease.wire.reasons import DISKS_LOST
from leaderlease.wire.session import UNREADY_MAX, NodeStatus, Spec
from leaderlease.wire.standing import Permit, Standing

POLL_S: Final = 1.0
"""How often the status of the nodes is polled."""
POLL_TIMEOUT_S: Final = 1.5
MISSES_MAX: Final = 2
"""Consecutive failed polls after which a quorum counts as unreachable."""
MEMBERS_EVERY: Final = 30
"""Number of polls between two requests to every node for its version and membership."""
RETRY_S: Final = 1.0
"""Pause before connecting or reading again."""
REPORT_EVERY_S: Final = 5.0
"""How often unready pods are reported to the nodes, even without a change: a node may have restarted."""
REPORT_PAUSE_S: Final = 0.05
"""Pause before a change is reported, so that several changes share one report."""

logger = logging.getLogger("leaderlease.operator.quorum")


class _QuorumRecreated(Exception):
    """None of the known members is in the quorum (rule 3)."""


def is_blank(answers: Iterable[NodeStatus | LeaderLeaseError]) -> bool:
    """Return whether a node answers that it waits with a blank disk, though its cluster has run before."""
    failures = [one for one in answers if isinstance(one, ConnectionFailed)]
    return any(DISKS_LOST in reason for one in failures for reason in (str(one), *one.reasons.values()))


class QuorumLink:
    """One quorum.

    Args:
        name: Name of the LeaderQuorum.
        endpoints: Client addresses of its nodes.
        options: Further arguments of ``leaderlease.connect``.
        on_lease: Called with a lease's name when something was decided about it.
        on_view: Called with our name when the quorum's health has changed, and when all leases were read.
        stateful_set: The StatefulSet of its nodes; empty if this operator does not manage them.

    Attributes:
        view: Its present state.
        settled_view: The last state on which two consecutive polls agreed.
        declared: What is declared, by lease name; None until it was read.
        is_history_known: All leases were read since the last outage.
        reads: How often they were read.
        members: Uuids of its members; empty until they are known.
        unready: Returns the uids of the pods that are not ready; None while another replica reports them.
    """

    def __init__(
        self,
        name: str,
        endpoints: Sequence[str],
        options: dict[str, Any],
        on_lease: Callable[[str], None],
        on_view: Callable[[str], None],
        stateful_set: str = "",
    ) -> None:
        self._stateful_set = stateful_set
        self.name = name
        self.endpoints = tuple(endpoints)
        self.view = self.settled_view = QuorumView()
        self.declared: dict[str, Spec] | None = None
        self.is_history_known = False
        self.reads = 0
        self.client: Client | None = None
        self.connected = asyncio.Event()
        self.unready: Callable[[], Iterable[str] | None] = lambda: None
        self._readiness_changed = asyncio.Event()
        self._options = options
        self._on_view = on_view
        self._histories = LeaseHistories(name, lambda lease: lease in (self.declared or ()), on_lease)
        self._outdated = asyncio.Event()
        """Set while everything must be read again."""
        self._floor_of = ("", 0)
        """The cluster and the epoch whose floor is in the view."""
        self.members: frozenset[str] = frozenset()
        self._is_lost: bool | None = None
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Connect in the background, and stay connected."""
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"quorum {self.name}")

    async def stop(self) -> None:
        """Disconnect."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    @property
    def member_endpoints(self) -> tuple[str, ...]:
        """The endpoints for new clients; they follow a resize."""
        return member_endpoints(self.endpoints, self._stateful_set, self.view)

    @property
    def quorum(self) -> Quorum:
        """Its members; raises ``LeaderLeaseError`` without a connection."""
        return self._require_client().quorum

    def history(self, name: str) -> LeaseHistory:
        """Return the known terms of a lease."""
        return self._histories.get(name)

    def readiness_changed(self) -> None:
        """Report soon to the nodes which pods are not ready."""
        self._readiness_changed.set()

    async def standings(self, pods: Mapping[str, str], permit: Permit | None = None) -> dict[str, Standing]:
        """Ask each of these pods about its disk, and return the answers by name. Silence proves nothing (F2).

        Args:
            pods: The IP address of each pod. A DNS cache may have that of its predecessor for half a minute.
        """
        # Any two new pods have the same trouble with each other, also while a majority works.
        hosts = {name: ip for name, ip in pods.items() if ip}

        async def ask(endpoint: str) -> Standing | None:
            ip, tls = pods.get(endpoint.partition(".")[0], ""), self._options.get("tls")
            try:
                return await ask_standing(
                    endpoint, timeout_s=POLL_TIMEOUT_S, tls=tls, permit=permit, ip=ip, hosts=hosts
                )
            except LeaderLeaseError as error:
                logger.debug("quorum %s: %s", self.name, error)
                return None

        endpoints = pod_endpoints(self.endpoints, self._stateful_set, pods)
        answers = zip(endpoints, await asyncio.gather(*map(ask, endpoints)), strict=True)
        # An address may have passed to another pod. A blank node of an earlier release does not say its name.
        named = {one.name or endpoint.partition(".")[0]: one for endpoint, one in answers if one is not None}
        return {name: one for name, one in named.items() if name in pods}

    def note_lost(self, is_lost: bool | None) -> None:
        """Take in whether the record shows that too many disks are lost; None if there is no record."""
        is_changed, self._is_lost = is_lost != self._is_lost, is_lost
        if is_changed and not self.settled_view.is_available and self.view != QuorumView():
            self._update_view(self.view, is_settled=not self.view.is_available)

    # --- declarations ----------------------------------------------------------------------------------------

    async def refresh_declared(self) -> None:
        """Read the declarations again, because another replica may have changed them.

        Raises:
            LeaderLeaseError: No answer.
        """
        if self.client is not None:
            self.declared = await self.client.declared()

    async def declare(self, name: str, spec: Spec) -> None:
        """Write a declaration.

        Raises:
            LeaderLeaseError: It may not have been written, or another replica has declared something since we read.
        """
        client = self._require_client()
        after = await self._read_generation(client, name)
        await declare_spec(client, name, spec, after=after)
        if self.declared is not None:
            self.declared[name] = spec

    async def step_down(self, name: str, successor: str, term: int) -> None:
        """Ask the holder of a term to step down for another; raises as :meth:`declare`."""
        await self._require_client().step_down(name, successor, term=term or None)

    async def withdraw(self, name: str) -> None:
        """Withdraw a declaration; raises as :meth:`declare`."""
        client = self._require_client()
        await client.withdraw(name, after=await self._read_generation(client, name))
        if self.declared is not None:
            self.declared.pop(name, None)

    async def _read_generation(self, client: Client, name: str) -> int | None:
        """Return the generation to replace. Raise ``LeaseRefused`` if the declaration has changed since the plan."""
        found = await client.declaration(name)
        if self.declared is not None and self.declared.get(name) != found.spec:
            self.declared.pop(name, None)
            if found.spec is not None:
                self.declared[name] = found.spec
            raise LeaseRefused(
                f"{name}: another declaration was written at the same time (generation {found.generation})"
            )
        return found.generation

    def _require_client(self) -> Client:
        if self.client is None:
            raise LeaderLeaseError(f"quorum {self.name!r}: not connected: {self.view.error}")
        return self.client

    # --- internals -------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        while True:
            try:
                async with leaderlease.connect(self.endpoints, **self._options) as client:
                    self.client = client
                    self.connected.set()
                    logger.info("quorum %s: connected to %s", self.name, client.endpoint)
                    # The client remembers the latest era and the members' endpoints, so it is never replaced.
                    while True:
                        await self._follow_quorum(client)
            except LeaderLeaseError as error:
                self._mark_unreachable(str(error), is_blank([error]))
            finally:
                self.client = None
                self.connected.clear()
            await asyncio.sleep(RETRY_S)

    async def _follow_quorum(self, client: Client) -> None:
        """Follow a quorum until it turns out to be recreated. The next call reads everything again."""
        self._mark_outdated()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._poll(client))
                group.create_task(self._report_unready_pods(client))
                await self._read_declared(client)
                group.create_task(self._histories.follow(client))
                group.create_task(self._keep_current(client))
        except* _QuorumRecreated:
            logger.warning("quorum %s: recreated with new members: terms start at 1 again", self.name)

    async def _read_declared(self, client: Client) -> None:
        """Wait for the declarations, which say which leases matter."""
        while True:
            try:
                self._record_members(await client.status())
                self.declared = await client.declared()
            except LeaderLeaseError as error:
                logger.warning("quorum %s: the declarations cannot be read: %s", self.name, error)
                await asyncio.sleep(RETRY_S)
            else:
                return

    async def _keep_current(self, client: Client) -> None:
        """Read everything when it is outdated, and compare the leases from time to time in between."""
        while True:
            try:
                await (self._read_all(client) if self._outdated.is_set() else self._histories.compare(client))
            except LeaderLeaseError as error:
                logger.debug("quorum %s: the leases cannot be read: %s", self.name, error)
                await asyncio.sleep(RETRY_S)
                if not self.is_history_known:
                    self._mark_outdated()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._histories.compare_every_s):
                    await self._outdated.wait()

    def _mark_outdated(self) -> None:
        self.is_history_known = False
        self._outdated.set()

    def _record_members(self, status: NodeStatus) -> None:
        """Record the members (rule 3)."""
        before = self.members
        self.members = frozenset({status.member, *(uid for _, uid, _, _ in status.peers)})
        if before and not before & self.members:
            self._histories.clear()
            self._mark_outdated()
            raise _QuorumRecreated

    async def _read_all(self, client: Client) -> None:
        status = await client.status()
        self._record_members(status)
        if not status.is_quorum_available:
            raise LeaderLeaseError("too few nodes answer")
        self._outdated.clear()
        self.declared = await client.declared()
        await self._histories.confirm(client, list(self.declared))
        if not self._outdated.is_set():
            self.is_history_known = True
            self.reads += 1
            self._on_view(self.name)

    async def _poll(self, client: Client) -> None:
        misses, polls, latest = 0, 0, QuorumView()
        while True:
            try:
                async with asyncio.timeout(POLL_TIMEOUT_S):
                    status = await client.status()
                    self._record_members(status)
                    view = await self._build_view(client, status)
            except (LeaderLeaseError, TimeoutError) as error:
                misses += 1
                if misses >= MISSES_MAX:
                    answers = await client.status_all(timeout=POLL_TIMEOUT_S)
                    self._mark_unreachable(str(error) or "no answer in time", is_blank(answers.values()))
                    latest = self.view
            else:
                misses = 0
                if polls % MEMBERS_EVERY == 0 or view.members != self.view.members:
                    view = await self._add_member_details(view)
                polls += 1
                self._update_view(view, is_settled=view.numbers == latest.numbers or not self.settled_view.is_known)
                latest = view
            await asyncio.sleep(POLL_S)

    async def _report_unready_pods(self, client: Client) -> None:
        """Report to one node which pods are not ready; it informs the others."""
        while True:
            self._readiness_changed.clear()
            unready = self.unready()
            if unready is not None:
                try:
                    await client.status(unready=tuple(islice(unready, UNREADY_MAX)))
                except LeaderLeaseError as error:
                    logger.info("quorum %s: could not be notified which pods are ready: %s", self.name, error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(REPORT_EVERY_S):
                    await self._readiness_changed.wait()
            await asyncio.sleep(REPORT_PAUSE_S)

    async def _build_view(self, client: Client, status: NodeStatus) -> QuorumView:
        """Describe the quorum. Learners, and the floor of a new epoch, take a second request."""
        view = view_of(status, self.view)
        if not status.learners and (status.epoch == 1 or self._floor_of == (status.cluster, status.epoch)):
            return view
        try:
            report = await client.quorum.members()
        except LeaseRefused as error:
            logger.info("quorum %s: the members cannot be read: %s", self.name, error)
            return view
        self._floor_of = (status.cluster, status.epoch)
        return msgspec.structs.replace(view, learners=learners_of(report), floor=report.floor or 0)

    async def statuses(self) -> list[NodeStatus]:
        """Ask each member at its own address, and return the answers."""
        return [one for one in (await self._ask_members(self.view)).values() if isinstance(one, NodeStatus)]

    async def _ask_members(self, view: QuorumView) -> dict[str, NodeStatus | LeaderLeaseError]:
        endpoints = member_endpoints(self.endpoints, self._stateful_set, view)
        return await leaderlease.connect(endpoints, **self._options).status_all(timeout=POLL_TIMEOUT_S)

    async def _add_member_details(self, view: QuorumView) -> QuorumView:
        answers = await self._ask_members(view)
        known = {one.member: one for one in answers.values() if isinstance(one, NodeStatus)}
        members = []
        for member in view.members:
            latest = known.get(member.uid, member)
            members.append(msgspec.structs.replace(member, version=latest.version, incarnation=latest.incarnation))
        uids = {member.uid for member in members}
        strangers = tuple(
            (endpoint, one.member)
            for endpoint, one in answers.items()
            if isinstance(one, NodeStatus) and one.member not in uids
            # During a change, members that were just added or removed answer in another epoch.
            if one.cluster != view.cluster or one.epoch == view.epoch
        )
        return msgspec.structs.replace(view, members=tuple(members), strangers=strangers)

    def _mark_unreachable(self, why: str, is_lost: bool) -> None:
        view = msgspec.structs.replace(self.view, is_known=False, is_available=False, error=why, is_lost=is_lost)
        self._update_view(view, is_settled=True)

    def _update_view(self, view: QuorumView, *, is_settled: bool) -> None:
        if self._is_lost is not None:
            view = msgspec.structs.replace(view, is_lost=self._is_lost and not view.is_available)
        before = self.view.is_available, self.settled_view.shown
        is_outage = is_settled and self.settled_view.is_available and not view.is_available
        if is_outage or (self.view.cluster and (view.cluster, view.era) != (self.view.cluster, self.view.era)):
            self._mark_outdated()
        self.view = view
        if is_settled:
            self.settled_view = view
        if before != (view.is_available, self.settled_view.shown):
            self._on_view(self.name)
