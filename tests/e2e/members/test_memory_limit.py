"""With the chart's default memory limit, a node's pod refuses further clients instead of being killed."""

import asyncio
import contextlib
import ssl
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

import leaderlease
from e2e.harness import kube
from e2e.harness.access import authority, issued, nodes
from e2e.harness.reigns import boottime_ms
from leaderlease.client.core.keepalive import IDLE_PERIOD_MS
from leaderlease.load.raw_load import RawSession
from leaderlease.net import tls
from leaderlease.net.tls_dial import dial_options
from leaderlease.open_files import raise_limit
from leaderlease.wire.session import own_hello
from support.mirror import series
from support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.alone]

SESSIONS_MIN = 10_000
SESSIONS_MAX = 20_000
"""A node admits no more than this, whatever its memory."""


class IdleSession(RawSession):
    """A session that sends only keepalives."""

    @property
    def is_open(self) -> bool:
        return self._transport is not None

    def keep_open(self) -> None:
        if self.is_open:
            self.keep_alive()
            self._loop.call_later(IDLE_PERIOD_MS / 1000, self.keep_open)


@contextlib.asynccontextmanager
async def filled(endpoint: str, context: ssl.SSLContext, token: str) -> AsyncIterator[tuple[list[IdleSession], str]]:
    """Open sessions until the node refuses one. Yield those that it admitted, and its reason."""
    raise_limit(2 * SESSIONS_MAX)
    host, _, port = endpoint.rpartition(":")
    loop = asyncio.get_running_loop()
    sessions: list[IdleSession] = []
    try:
        with pytest.raises(ConnectionError) as refusal:  # noqa: PT012
            while len(sessions) <= SESSIONS_MAX:
                _, session = await loop.create_connection(IdleSession, host, int(port), **dial_options(context, host))
                sessions.append(session)
                session.send(own_hello("client", name="idle", token=token))
                await session.ready
                session.keep_open()
        yield sessions[:-1], str(refusal.value)
    finally:
        for session in sessions:
            session.close()
        await until_async(lambda: not any(session.is_open for session in sessions))


def metric(endpoint: str, name: str) -> float:
    """Return the value of one series of the node that has this client endpoint."""
    with urllib.request.urlopen(f"http://{endpoint.rpartition(':')[0]}:7402/metrics", timeout=30) as answer:
        return series(answer.read().decode(), name)


def containers() -> list[str]:
    """Return the IDs of the nodes' containers. A restart changes them."""
    pods = kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)
    return [one["containerID"] for pod in pods for one in pod["status"]["containerStatuses"]]


async def test_full_node_refuses_clients_and_keeps_running(deploy: kube.Deploy, tmp_path: Path) -> None:
    app = deploy()
    context, token = tls.client_context(None, None, authority(tmp_path)), issued(app)
    full, other, _ = nodes()
    leader, began, running = app.leader(), boottime_ms(), containers()

    async with filled(full, context, token) as (sessions, reason):
        assert "of 512 MiB" in reason
        assert len(sessions) >= SESSIONS_MIN
        assert metric(full, 'leaderlease_sessions_refused_total{reason="memory"}') >= 1
        async with leaderlease.connect([full, other], tls=context, token=token) as client:
            assert client.endpoint == other
            assert await client.verify(app.lease, leader.term)
        assert all(session.is_open for session in sessions)
        print(f"admitted sessions: {len(sessions)}")

    await until_async(lambda: metric(full, "leaderlease_sessions") < len(sessions) / 2)
    async with leaderlease.connect([full], tls=context, token=token) as client:
        assert await client.verify(app.lease, leader.term)
    assert containers() == running
    app.assert_uninterrupted(leader, began)
