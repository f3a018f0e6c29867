"""Asks the sidecars of a lease without a leader what they lack, for the message of its condition.

- A sidecar is asked only after the lease has had no leader for ``FIRST_S``, so a failover causes no request.
- Requests run in the background. A NetworkPolicy may drop them, and no reconcile waits for that.
- A report that shows the same cause replaces the previous one at most every ``REWORD_S``. Its text can contain
  counters, and each new text is a write to the API server.
- The request is a GET of a fixed path at the pod's own address. Redirects are not followed. Reading the sidecar's log
  instead would need that right for every pod.
"""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import aiohttp

from leaderlease.base.parsing.hosts import bracketed
from leaderlease.controller.kube.cache import Key
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.queue import Queue, QueueKey
from leaderlease.diagnosis.endpoints import SILENCE_MIN_MS
from leaderlease.diagnosis.facts import SidecarReport
from leaderlease.diagnosis.sidecars import REPORT_BYTES_MAX, parse_report

FIRST_S: Final = 5.0
"""A new sidecar needs a few seconds to give up on a connection, or on the application's health."""
PERIOD_S: Final = 10.0
REWORD_S: Final = 60.0
TIMEOUT_S: Final = 2.0
PODS_MAX: Final = 3
"""Maximum number of sidecars that are asked for one lease. Replicas usually share their mistake."""
LEASES_MAX: Final = 8
"""Maximum number of leases whose sidecars are asked at the same time."""


@dataclass(slots=True)
class _Vacancy:
    due_s: float
    reword_at_s: float = 0.0
    reports: dict[str, SidecarReport] | None = None
    task: asyncio.Task[None] | None = None


class SidecarSurvey:
    """Keeps the latest reports of the sidecars for each lease without a leader, and queues it when they change."""

    def __init__(self, queue: Queue[QueueKey]) -> None:
        self._queue = queue
        self._vacancies: dict[Key, _Vacancy] = {}
        self._slots = asyncio.Semaphore(LEASES_MAX)

    def check(self, key: Key, pods: Sequence[Pod]) -> tuple[dict[str, SidecarReport] | None, float]:
        """Start asking the sidecars of ``pods``, if that is due.

        Returns:
            The reports by the UID of the pod, or None before the first round; and the seconds until the next check.
        """
        now_s = time.monotonic()
        vacancy = self._vacancies.setdefault(key, _Vacancy(due_s=now_s + FIRST_S))
        if now_s >= vacancy.due_s:
            vacancy.due_s = now_s + PERIOD_S
            if vacancy.task is None or vacancy.task.done():
                vacancy.task = asyncio.create_task(self._ask_all(key, vacancy, pods))
        return vacancy.reports, vacancy.due_s - now_s

    def forget(self, key: Key) -> None:
        """Drop the reports of a lease that has a leader, has no sidecar to ask, or is deleted."""
        vacancy = self._vacancies.pop(key, None)
        if vacancy is not None and vacancy.task is not None:
            vacancy.task.cancel()

    async def _ask_all(self, key: Key, vacancy: _Vacancy, pods: Sequence[Pod]) -> None:
        reachable = (pod for pod in pods if pod.ip and pod.container.port and not pod.container.not_running)
        asked = sorted(reachable, key=lambda pod: pod.name)[:PODS_MAX]
        async with (
            self._slots,
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S), auto_decompress=False) as session,
        ):
            answers = await asyncio.gather(*(_ask(session, pod, key[1]) for pod in asked))
        reports = {pod.uid: report for pod, report in zip(asked, answers, strict=True) if report is not None}
        if vacancy.reports is not None and _causes(reports) == _causes(vacancy.reports):
            if reports == vacancy.reports or time.monotonic() < vacancy.reword_at_s:
                return
            vacancy.reword_at_s = time.monotonic() + REWORD_S
        vacancy.reports = reports
        self._queue.add(QueueKey.lease(*key))


def _causes(reports: dict[str, SidecarReport]) -> dict[str, tuple[object, ...]]:
    return {uid: (report.state, report.cause, *_activity(report)) for uid, report in reports.items()}


def _activity(report: SidecarReport) -> tuple[object, ...]:
    """Return the parts of an endpoint's report that can change the cause, without counters and ages."""
    if (endpoint := report.endpoint) is None:
        return ()
    code = endpoint.refusal and endpoint.refusal.code
    is_silent = (endpoint.last_request_ms or 0) > SILENCE_MIN_MS
    known = (report.reason, endpoint.requests, endpoint.other_leases, endpoint.refused_write)
    return (code, is_silent, *map(bool, known))


async def _ask(session: aiohttp.ClientSession, pod: Pod, lease: str) -> SidecarReport | None:
    host = bracketed(pod.ip)
    url = f"http://{host}:{pod.container.port}{pod.container.report_path(lease)}"
    try:
        async with session.get(url, allow_redirects=False) as response:
            is_short = 0 < (response.content_length or 0) <= REPORT_BYTES_MAX
            if response.status != 200 or not is_short:
                return None
            return parse_report(await response.read(), is_shards=pod.container.has_shards(lease))
    except aiohttp.ClientError, TimeoutError:
        return None
