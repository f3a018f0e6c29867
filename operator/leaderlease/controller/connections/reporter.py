"""Chooses the operator replica that reports an outage of the operator's own quorum, when no leader can be elected.

A replica that cannot reach a majority is called *blind*. A blind replica cannot distinguish a quorum outage from its
own network isolation, so it coordinates with the other replicas through an annotation on the LeaderQuorum. A heartbeat
of the active replica would also tell them apart, but an idle cluster would then see writes.

- A blind replica writes a claim to the annotation. If the claim is unchanged after ``OBJECTION_S``, the replica
  replaces the claim with its name and becomes the reporter. Both writes use compare-and-swap, so at most one replica
  succeeds.
- A replica that can reach a majority removes the annotation, which cancels any claim and stops the reporter.
- The current reporter rejects a new claim by writing its own name back.
- A replica whose claim was rejected retries with backoff, because the replica that rejected the claim may have crashed
  since.
- The waiting period is longer after an API server outage, because the other replicas' watches take time to resume.
- If there is no LeaderQuorum, or the API server rejects the annotation, every blind replica reports the outage after
  ``OBJECTION_S``. Duplicate reports are better than an unreported outage.
"""

import asyncio
import logging
import math
import secrets
import time
from collections.abc import Callable
from enum import Enum
from typing import Final

import msgspec
from msgspec.structs import replace

from leaderlease.base.backoff import grown
from leaderlease.controller.connections.change_signal import ChangeSignal
from leaderlease.controller.kube.apiserver import CONFLICT, TOO_MANY, Api, ApiError
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.resource import GROUP, LEADER_QUORUM, Json
from leaderlease.controller.kube.settings import Settings

OBJECTION_S: Final = 2.0
"""How long other replicas have to reject a replica's claim to be the outage reporter."""
OBJECTION_LONG_S: Final = 15.0
"""The longer period that replaces ``OBJECTION_S`` after an API server outage."""
PAUSE_FIRST_S: Final = 4.0
PAUSE_MAX_S: Final = 16.0
"""Bounds of the backoff between a replica's attempts to become the outage reporter."""
PERIOD_S: Final = 0.2
"""How often the cached annotation is checked while it is set, or this replica is blind."""
RETRY_S: Final = 1.0
"""The retry delay after a write fails with a transient API server error."""
SERVER_ERROR: Final = 500
CLAIMS: Final = " claims"
REPORTS: Final = " reports"

logger = logging.getLogger("leaderlease.operator.leadership")


class Role(Enum):
    """An operator replica's role in reporting a quorum outage."""

    SILENT = "silent"
    CLAIMANT = "claimant"
    REPORTER = "reporter"


class ReporterState(msgspec.Struct, frozen=True, kw_only=True):
    """An operator replica's state in the election that decides which replica reports a quorum outage.

    Times are in seconds on the monotonic clock.

    Attributes:
        due_s: When a ``SILENT`` replica may claim the reporter role, or a ``CLAIMANT`` becomes the reporter.
        pause_s: The most recent backoff delay, or 0 if no claim has been rejected.
    """

    role: Role = Role.SILENT
    due_s: float = -math.inf
    pause_s: float = 0.0


def decide(
    state: ReporterState, found: str, *, name: str, is_blind: bool, now_s: float, objection_s: float = OBJECTION_S
) -> tuple[ReporterState, str]:
    """Compute this replica's next state and annotation value in the election of a replica to report an outage.

    The caller must store the annotation before adopting the new state. This function has no side effects.

    Args:
        state: The replica's current state.
        found: The current annotation value, or an empty string if it is not set.
        name: This replica's unique name.
        is_blind: Whether this replica is unable to reach a majority.
        now_s: The current time.
        objection_s: How long other replicas have to reject a new claim.
    """
    if not is_blind:
        return ReporterState(), ""
    claim = name + CLAIMS
    report = name + REPORTS
    if state.role is Role.REPORTER and (found == report or found.endswith(CLAIMS)):
        return state, report
    if state.role is Role.CLAIMANT and found == claim:
        return (state, claim) if now_s < state.due_s else (ReporterState(role=Role.REPORTER), report)
    is_first_in_line = state.role is Role.SILENT and (state.pause_s or not found.endswith(CLAIMS))
    if not is_first_in_line:
        # This replica was rejected, or another one has claimed first.
        pause_s = grown(state.pause_s, first=PAUSE_FIRST_S, longest=PAUSE_MAX_S)
        return ReporterState(due_s=now_s + pause_s, pause_s=pause_s), found
    if now_s < state.due_s:
        return state, found
    return replace(state, role=Role.CLAIMANT, due_s=now_s + objection_s), claim


class Reporter:
    """Coordinates with the other operator replicas to choose which replica reports a quorum outage."""

    def __init__(self, settings: Settings, api: Api, cache: Cache) -> None:
        self._api = api
        self._cache = cache
        self._quorum = settings.lease_quorum
        self._annotation = f"reporter.{GROUP}/{settings.namespace}"  # operators in two namespaces may share a quorum
        self._name = f"{settings.identity} ({secrets.token_hex(4)})"
        self._state = ReporterState()
        self._unopposed_s = math.inf
        """The time after which this replica reports the outage even though it cannot set the annotation."""
        self._is_refused = False
        """Whether the API server rejected the last attempt to write the annotation."""
        self._retry_s = -math.inf

    @property
    def is_chosen(self) -> bool:
        """Whether this replica is responsible for reporting the quorum outage."""
        body = self._cache.get(LEADER_QUORUM, "", self._quorum)
        if time.monotonic() >= self._unopposed_s and (body is None or self._is_refused):
            return True
        found = self._read_annotation(body)
        # The cache may already know that another replica has taken over.
        return self._state.role is Role.REPORTER and (found == self._name + REPORTS or found.endswith(CLAIMS))

    async def run(self, is_blind: Callable[[], bool | None], change_signal: ChangeSignal) -> None:
        """Take part in choosing the operator replica that reports a quorum outage, until the task is cancelled.

        ``is_blind`` returns whether this replica is unable to reach a majority, or None if it has not tried yet.
        """
        while True:
            if (blind := is_blind()) is not None:
                await self._step(is_blind=blind)
            is_annotated = self._read_annotation(self._cache.get(LEADER_QUORUM, "", self._quorum))
            has_majority = blind is False and is_blind() is False
            await (change_signal.wait() if has_majority and not is_annotated else asyncio.sleep(PERIOD_S))

    def _read_annotation(self, body: Json | None) -> str:
        return str(((body or {}).get("metadata", {}).get("annotations") or {}).get(self._annotation, ""))

    async def _step(self, *, is_blind: bool) -> None:
        body = self._cache.get(LEADER_QUORUM, "", self._quorum)
        now_s = time.monotonic()
        if not is_blind:
            self._state = ReporterState()
            self._unopposed_s = math.inf
        if body is None:
            self._proceed_without_annotation(is_blind=is_blind)
            return
        unanswered_s = self._api.returned_s if self._api.is_reachable else now_s
        objection_s = max(OBJECTION_S, unanswered_s + OBJECTION_LONG_S - now_s)
        found = self._read_annotation(body)
        state, wanted = decide(
            self._state, found, name=self._name, is_blind=is_blind, now_s=now_s, objection_s=objection_s
        )
        if wanted != found and (now_s < self._retry_s or not await self._write_annotation(body, wanted)):
            return
        if state.role is Role.REPORTER and self._state.role is not Role.REPORTER:
            logger.warning(
                "quorum %s: no operator replica can reach a majority of the nodes; this replica will report the outage",
                self._quorum,
            )
        self._state = state
        self._unopposed_s = math.inf

    def _proceed_without_annotation(self, *, is_blind: bool) -> None:
        if is_blind:
            self._unopposed_s = min(self._unopposed_s, time.monotonic() + OBJECTION_S)

    async def _write_annotation(self, body: Json, wanted: str) -> bool:
        """Set the reporter annotation, or remove it if ``wanted`` is empty. Return whether the write succeeded."""
        metadata: Json = {"annotations": {self._annotation: wanted or None}}
        if wanted:
            metadata["resourceVersion"] = body["metadata"]["resourceVersion"]
        try:
            stored = await self._api.merge(LEADER_QUORUM, "", self._quorum, {"metadata": metadata})
        except ApiError as error:
            if error.status in (0, CONFLICT, TOO_MANY) or error.status >= SERVER_ERROR:
                pause_s = PERIOD_S if error.status == CONFLICT else max(RETRY_S, error.retry_after_s)
                self._retry_s = time.monotonic() + pause_s
                return False
            refusal = str(error)
        else:
            self._cache.put(LEADER_QUORUM, stored)
            if self._read_annotation(stored) == wanted:
                self._is_refused = False
                return True
            refusal = "an admission policy changes it"
        logger.warning("quorum %s: the annotation %s cannot be written: %s", self._quorum, self._annotation, refusal)
        self._is_refused = True
        self._retry_s = time.monotonic() + PAUSE_MAX_S
        self._proceed_without_annotation(is_blind=bool(wanted))
        return False
