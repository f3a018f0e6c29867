"""Sends the API server's public keys to the quorums, so that nodes can verify ServiceAccount tokens locally.

- The keys are resent whenever the keys, the issuer or the audience change.
- The keys are resent immediately after each quorum outage, because a recreated or recovered quorum has no keys.
- The nodes refuse to replace the keys of another cluster (``connections/marks.py``).
- Failures are retried with exponential backoff. A persistent failure is reported as a LeaderQuorum condition.
"""

import logging
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from leaderlease.base.backoff import grown
from leaderlease.client.queries import offer_keys
from leaderlease.controller.connections.leadership import Leadership
from leaderlease.controller.connections.marks import take_over_command
from leaderlease.controller.connections.watcher import QuorumWatcher, Watchers
from leaderlease.controller.kube.apiserver import Api, ApiError
from leaderlease.controller.kube.cluster import Cluster
from leaderlease.controller.kube.conditions import TRUE, Condition, ConditionType, Reason
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.controller.kube.settings import Settings
from leaderlease.errors import CauseCode, LeaderLeaseError, LeaseRefused
from leaderlease.wire.session import KeysRequest

KEYS_EVERY_S: Final = 10.0
"""How often the API server's issuer and public keys are read."""
RETRY_FIRST_S: Final = 0.5
"""The initial retry delay, which doubles after each failure up to ``KEYS_EVERY_S``."""
FAILURES_MAX: Final = 3
"""Consecutive failures after which a quorum gets the TokenKeysStale condition."""
EFFECT: Final = "so the nodes may refuse the tokens of pods"

logger = logging.getLogger("leaderlease.operator.keys")

Handed = dict[str, KeysRequest]
"""The request that each quorum has last accepted, by its name."""


class _Discovery(msgspec.Struct):
    issuer: str


async def hand_over_keys(
    api: Api, watchers: Sequence[QuorumWatcher], audience: str, handed: Handed
) -> dict[str, Condition]:
    """Send the API server's token verification keys to every quorum that does not have them yet.

    Args:
        api: The client for the API server to read the keys from.
        watchers: The quorum connections.
        audience: The audience that tokens must have.
        handed: The values last sent to each quorum. Updated in place.

    Returns:
        A status condition for each quorum that may lack the current keys.

    Raises:
        ApiError: The API server did not respond.
    """
    try:
        issuer = msgspec.json.decode(await api.raw("/.well-known/openid-configuration"), type=_Discovery).issuer
        jwks = await api.raw("/openid/v1/jwks")
    except (ApiError, msgspec.DecodeError) as error:
        if isinstance(error, ApiError) and not error.status:
            raise
        message = f"the API server's token signing keys cannot be read, {EFFECT}: {error}"
        return {
            watcher.name: Condition(ConditionType.TOKEN_KEYS_STALE, TRUE, Reason.UNREADABLE, message)
            for watcher in watchers
        }
    failed = {}
    for watcher in watchers:
        # The mark changes when the node has been upgraded, so the keys are then sent again.
        replaces = tuple(sorted(watcher.claim().inherited))
        wanted = KeysRequest(0, issuer, audience, jwks, source_cluster=watcher.marks.own, replaces=replaces)
        if watcher.client is None or handed.get(watcher.name) == wanted:
            continue
        # The write may take effect even if it reports a failure.
        handed.pop(watcher.name, None)
        try:
            await offer_keys(watcher.client, wanted)
        except LeaderLeaseError as error:
            failed[watcher.name] = _refused_condition(watcher.name, error)
        else:
            handed[watcher.name] = wanted
            logger.info("quorum %s: received the token signing keys of %s", watcher.name, issuer)
    return failed


def _refused_condition(quorum: str, error: LeaderLeaseError) -> Condition:
    message = f"the quorum did not accept the token signing keys, {EFFECT}: {error}"
    if not (isinstance(error, LeaseRefused) and error.cause == CauseCode.OTHER_CLUSTER):
        return Condition(ConditionType.TOKEN_KEYS_STALE, TRUE, Reason.NOT_ACCEPTED, message)
    message += f"; if no other cluster needs them, run: {take_over_command(quorum, error.field)}"
    return Condition(ConditionType.TOKEN_KEYS_STALE, TRUE, Reason.OTHER_CLUSTER, message)


@dataclass(eq=False, repr=False)
class JwksPublisher:
    """Keeps the token verification keys up to date in every quorum. Without an audience, it sends none."""

    settings: Settings
    api: Api
    queue: Queue[QueueKey]
    watchers: Watchers
    leadership: Leadership
    cluster: Cluster

    def __post_init__(self) -> None:
        self._handed: Handed = {}
        self._failures: dict[str, int] = {}
        self._logged: dict[str, Condition] = {}
        self._problems: dict[str, Condition] = {}

    def problem(self, quorum: str) -> Condition | None:
        """Return the quorum's ``TokenKeysStale`` condition, or None if there is no problem to report."""
        return self._problems.get(quorum)

    async def run(self) -> None:
        """Poll the API server's token verification keys and send changes to the quorums, until cancelled."""
        await self.cluster.tried.wait()
        served: set[tuple[QuorumWatcher, int]] = set()
        due_s = -math.inf
        retry_s = 0.0
        while True:
            watchers = self._reachable()
            current = {(watcher, watcher.reads) for watcher in watchers}
            self._handed = {
                watcher.name: self._handed[watcher.name]
                for watcher, _ in current & served
                if watcher.name in self._handed
            }
            is_due = bool(current - served) or time.monotonic() >= due_s
            served = current
            if watchers and is_due:
                is_done = await self._hand_over(watchers)
                retry_s = 0.0 if is_done else grown(retry_s, first=RETRY_FIRST_S, longest=KEYS_EVERY_S)
                due_s = time.monotonic() + max(retry_s or KEYS_EVERY_S, self.api.pause_s)
            else:
                await self.leadership.change_signal.wait(due_s - time.monotonic() if watchers else math.inf)

    def _reachable(self) -> list[QuorumWatcher]:
        """Return the quorums that are available to receive token verification keys.

        Unavailable quorums are skipped because a separate status condition already reports them.
        """
        if not self.settings.audience or not self.leadership.is_held:
            return []
        return [watcher for watcher in self.watchers.values() if watcher.view.is_available and watcher.is_history_known]

    async def _hand_over(self, watchers: Sequence[QuorumWatcher]) -> bool:
        try:
            failed = await hand_over_keys(self.api, watchers, self.settings.audience, self._handed)
        except ApiError as error:
            logger.warning("could not read the API server's token signing keys: %s", error)
            return False
        self._failures = {name: self._failures.get(name, 0) + 1 for name in failed}
        logged, self._logged = self._logged, failed
        before, self._problems = self._problems, {}
        for name, found in failed.items():
            if logged.get(name) != found:
                logger.warning("quorum %s: %s", name, found.message)
            if self._failures[name] >= FAILURES_MAX:
                # Keep the first message: an error that varies must not cause a write at each attempt.
                is_kept = name in before and before[name].reason == found.reason != Reason.OTHER_CLUSTER
                self._problems[name] = before[name] if is_kept else found
        for name in {*before, *self._problems}:
            if before.get(name) != self._problems.get(name):
                self.queue.add(QueueKey.quorum(name))
        return not failed
