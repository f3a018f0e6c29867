"""Tests of how often a sidecar looks for a ``--drain`` port that has never been open, in virtual time."""

import asyncio

import pytest

from leaderlease.sidecar import drain
from leaderlease.sidecar.config import SidecarConfig
from support.holder_fixtures import virtual_time

__all__ = ["virtual_time"]


@pytest.mark.usefixtures("virtual_time")
async def test_search_for_a_closed_port_ends_until_the_next_sign(monkeypatch: pytest.MonkeyPatch) -> None:
    attempts = []

    async def refuse(_host: str, port: int) -> None:
        attempts.append(port)
        raise ConnectionRefusedError

    monkeypatch.setattr(drain, "connect", refuse)
    monkeypatch.setattr(drain, "SEARCH_S", 30.0)
    check = drain.DrainCheck(SidecarConfig(("shop/a",), identity="a", drain="tcp://127.0.0.1:1"))
    searching = asyncio.create_task(check.search())
    await asyncio.sleep(2 * drain.SEARCH_S)
    count = len(attempts)
    assert 10 < count < 100
    await asyncio.sleep(10 * drain.SEARCH_S)
    assert len(attempts) == count
    check.search_again()
    await asyncio.sleep(1)
    assert len(attempts) > count + 1
    searching.cancel()
