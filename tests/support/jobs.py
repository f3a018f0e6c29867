"""Reads and raises the record of a scheduled job at the nodes of a ``Cluster``."""

from typing import Any

from leaderlease.node.engine.requests.auth import ADMIN, Principal
from leaderlease.node.engine.requests.job_limits import PERIOD
from leaderlease.wire import session as wire
from leaderlease.wire.session.job_records import FAILED, NO_STEP, JobRecord
from support.nodes import NAME, Client, Cluster

START_S = 960
"""The start of a period, shortly before the time at which the nodes' clocks begin."""
ANSWER_MS = 200
FAILURE = JobRecord(START_S, FAILED, failed_s=1_000)
"""The record of a job that fails in that period, in the first second of the nodes."""


def send(
    cluster: Cluster, step: int, *, start_s: int = START_S, name: str = NAME, at: int = 1, by: Principal = ADMIN
) -> Client:
    """Send a request for a record to a node, and return the client that gets the answer."""
    client = cluster[at].client()
    client.session = cluster[at].sessions.open(client, "", by)
    client.tell(wire.PeriodRequest(1, name, start_s, step))
    return client


def ask(cluster: Cluster, step: int, **request: Any) -> Any:
    """Like :func:`send`, but return the answer: the record, or else the ``Failed``."""
    client = send(cluster, step, **request)
    cluster.run(ANSWER_MS)
    (answer,) = client.inbox
    return answer.record if isinstance(answer, wire.Recorded) else answer


def observe(cluster: Cluster, **request: Any) -> Any:
    """Read a record as an observer does."""
    return ask(cluster, NO_STEP, start_s=0, **request)


def stored_jobs(cluster: Cluster) -> set[str]:
    """Return the names of the jobs for which any disk has a register."""
    keys = {key for node in cluster.nodes.values() for key in node.disk.records}
    return {key.removeprefix(PERIOD) for key in keys if key.startswith(PERIOD)}
