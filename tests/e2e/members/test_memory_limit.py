"""With the chart's default memory limit, a node's pod refuses further clients instead of being killed."""

import asyncio
import contextlib
import ssl
import urllib.request
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

import leaderlease
from e2e.harness import kube
from e2e.harness.access import authority, issued, nodes
from e2e.harness.reigns import boottime_ms
from leaderlease.base.net import tls
from leaderlease.base.net.tls_dial import dial_options
from leaderlease.base.open_files import raise_limit
from leaderlease.cli.bench.raw_load import RawSession
from leaderlease.client.core.keepalive import IDLE_PERIOD_MS
from leaderlease.wire.session import own_hello
from support.mirror import series
from support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.alone]

SESSIONS_MIN = 10_000
SESSIONS_MAX = 20_000
"""A node admits no more than this, whatever its memory."""
PODS_MAX = 30
"""Of the last places, a node gives each pod only half. So it takes about a dozen pods to fill it."""


class IdleSession(RawSession):
    """A session that sends only keepalives."""

    @property
    def is_open(self) -> bool:
        return self._transport is not None

    def keep_open(self) -> None:
        if self.is_open:
            self.keep_alive()
            self._loop.call_later(IDLE_PERIOD_MS / 1000, self.keep_open)


def tokens_of_new_pods(app: kube.App) -> Iterator[str]:
    """Yield a token of each of many pods, which never run."""
    spec = kube.get("deployment", app.name, "-n", app.namespace)["spec"]["template"]["spec"]
    for number in range(PODS_MAX):
        metadata = {"name": f"idle-{number}", "namespace": app.namespace}
        gated = {**spec, "schedulingGates": [{"name": "never"}]}
        kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": gated})
        yield issued(app, pod=kube.get("pod", metadata["name"], "-n", app.namespace))


@contextlib.asynccontextmanager
async def filled(
    endpoint: str, context: ssl.SSLContext, tokens: Iterator[str]
) -> AsyncIterator[tuple[list[IdleSession], list[str]]]:
    """Open sessions for one pod after another until the node is full. Yield those that it admitted, and its reasons."""
    raise_limit(2 * SESSIONS_MAX)
    host, _, port = endpoint.rpartition(":")
    loop = asyncio.get_running_loop()
    options = dial_options(context, host)
    sessions: list[IdleSession] = []
    reasons: list[str] = []
    try:
        for token in tokens:
            with pytest.raises(ConnectionError) as refusal:  # noqa: PT012
                while len(sessions) <= SESSIONS_MAX:
                    _, session = await loop.create_connection(IdleSession, host, int(port), **options)
                    sessions.append(session)
                    session.send(own_hello("client", name="idle", token=token))
                    await session.ready
                    session.keep_open()
            sessions.pop().close()
            reasons.append(str(refusal.value))
            if "nearly full" not in reasons[-1]:
                break
        yield sessions, reasons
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

    async with filled(full, context, tokens_of_new_pods(app)) as (sessions, reasons):
        assert "/idle-0 " in reasons[0]
        assert "of 512 MiB" in reasons[-1]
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
