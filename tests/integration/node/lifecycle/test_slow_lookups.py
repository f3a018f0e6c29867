"""Tests that real nodes and CLI commands work when DNS lookups are slow."""

import asyncio
import shutil

import pytest

import leaderlease
from leaderlease.base.net.dns import Names
from leaderlease.cli.connection import Connection
from leaderlease.cli.survey import survey
from support.resolver import Resolver
from support.three import Three, running
from support.waiting import until_async


def _named(three: Three) -> tuple[tuple[str, str], ...]:
    return tuple((name, address.replace("127.0.0.1", f"{name}.test")) for name, address in three.peers)


@pytest.mark.slow
@pytest.mark.parametrize("delay_s", [2.2, *(pytest.param(slow, marks=pytest.mark.slow) for slow in (5, 10))])
@running
async def test_bootstrap_and_first_connection_succeed_with_slow_dns(
    three: Three, monkeypatch: pytest.MonkeyPatch, delay_s: float
) -> None:
    """Even the shortest DNS delay tested is longer than every connect timeout."""
    Resolver(monkeypatch).delay_s = delay_s
    await three.stop(0, 1)
    for data in three.data:
        shutil.rmtree(data)
    await three.start(0, 1, 2, peers=_named(three))
    await three.joined()
    await three.stop(2)
    Names._recent = {}
    await three.start(2, peers=_named(three))
    await three.joined()

    endpoints = tuple(endpoint.replace("127.0.0.1", "nodes.test") for endpoint in three.endpoints)
    command = Connection(tuple(f"cli.{one}" for one in endpoints), None, 2.0, is_timeout_default=True)
    surveying = asyncio.create_task(survey(command))
    async with leaderlease.connect(endpoints) as client:
        assert (await client.status()).name
    assert [one.failure for one in await surveying if one.standing is not None] == ["", "", ""]


@pytest.mark.slow
@running
async def test_node_resolves_configured_peer_names_before_it_needs_them(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer hostnames are resolved even though the peers are still reachable at their stored addresses."""
    Resolver(monkeypatch)
    await three.start(2, peers=_named(three))
    names = three.nodes[2].peers.dialer._names
    await until_async(lambda: {host for host, _ in names._kept} == {"node-0.test", "node-1.test"})
    await three.stop(2)
    assert not names._kept
