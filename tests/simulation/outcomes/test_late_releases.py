"""A release that a frozen node carries out late ends no later term of its nonce, whoever asks with that nonce (S20)."""

import asyncio
import contextlib
from typing import Any

import pytest

import leaderlease
from leaderlease.paxos.messages import Peek, Prepare
from support.nonces import resume, send_release
from support.served import ServedCluster, endpoint, simulate

NAME = "shop/a"
NONCE = "a" * 32


async def _client(cluster: ServedCluster, order: str) -> leaderlease.Client:
    return await cluster.client("client", *map(endpoint, order))


def _freeze_node_1_when_it_asks(cluster: ServedCluster) -> None:
    """Freeze node 1 at its next read or ballot. The others get that only when the cluster is healed."""
    cluster.block(lambda opener, source, target: source == "1")

    def freeze(source: str, message: Any) -> None:
        if source == "1" and type(message) in (Peek, Prepare):
            cluster.after_request = lambda source, message: None
            cluster.process("1").is_frozen = True

    cluster.after_request = freeze


def test_s20_release_of_a_holder_does_not_end_the_next_term_of_its_nonce() -> None:
    async def scenario(cluster: ServedCluster) -> tuple[int, bool, bool]:
        alice = await _client(cluster, "123")
        first = await resume(alice, NAME, NONCE, duration="never")
        _freeze_node_1_when_it_asks(cluster)
        assert await first.release()
        # Neither this client nor its node remembers the release.
        cluster.restart("3")
        heir = await _client(cluster, "3")
        second = await resume(heir, NAME, NONCE, duration="never")
        cluster.heal()
        await asyncio.sleep(2)
        return second.term, second.remaining() > 0, bool(await heir.try_acquire(NAME, "bob"))

    assert simulate(scenario) == (2, True, False)


@pytest.mark.parametrize("has_ended", [True, False])
@pytest.mark.parametrize("is_held", [True, False])
def test_s20_nonce_is_refused_to_every_client_after_a_release_by_nonce(has_ended: bool, is_held: bool) -> None:
    async def scenario(cluster: ServedCluster) -> None:
        alice, other = await _client(cluster, "123"), await _client(cluster, "32")
        if is_held:
            await resume(other, NAME, NONCE, duration="1s")
        cluster.process("1").is_frozen = True
        with contextlib.nullcontext() if is_held else pytest.raises(leaderlease.NotHolder):
            await send_release(alice, NAME, NONCE, has_ended=has_ended)
        await asyncio.sleep(2)
        with pytest.raises(leaderlease.LeaseRefused, match="nonce"):
            await resume(other, NAME, NONCE)
        assert await resume(other, "shop/b", NONCE)

    simulate(scenario)
