"""Sets on real nodes: a set that is created again, and many keys through an outage and a recovery."""

import asyncio

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.errors import LeaseRefused
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.waiting import until

SET = f"{'n' * 63}/{'s' * 63}"
KEYS = [f"{SET}/{number:0128}" for number in range(30_000)]
WORKERS = 32


def test_p12_set_cannot_be_created_again_with_another_count_while_its_owner_works(quorum: Quorum) -> None:
    node = quorum.nodes[0]
    with blocking.connect(node.endpoint) as client:
        client.declare("shop/queues", duration=LONG_LEASE, shards=4)
        lease = client.acquire("shop/queues/3", "alice")
        client.withdraw("shop/queues")
        with pytest.raises(LeaseRefused, match="4 shards"):
            client.declare("shop/queues", shards=8)
        with pytest.raises(LeaseRefused, match="Paused"):
            client.try_acquire("shop/queues/0", "bob")
        assert client.verify("shop/queues/3", lease.term)

        assert node.get("/v1/leases/shop/queues/3")[1]["holder"]["name"] == "alice"
        until("the shard is listed", lambda: node.get("/v1/leases?prefix=shop/queues/")[1]["items"])
        assert node.get("/v1/leases")[1]["items"] == []

        client.declare("shop/queues", duration=LONG_LEASE, shards=4, mode="Active")
        assert client.acquire("shop/queues/0", "bob").term == 1


async def use_all_keys(client: leaderlease.Client) -> None:
    async def use(names: list[str]) -> None:
        for name in names:
            await (await client.acquire(name, "alice")).release()

    await asyncio.gather(*(use(KEYS[start::WORKERS]) for start in range(WORKERS)))


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_p2_many_long_keys_follow_a_change_that_a_member_missed_and_a_recovery(quorum: Quorum) -> None:
    first, second, third = quorum.nodes
    quorum.ask(lambda client: client.declare(SET, duration="5s", keys=True))
    quorum.ask(use_all_keys)
    third.kill()
    quorum.ask(lambda client: client.declare(SET, duration="5s", identities=["bob"]))
    quorum.start(third)
    first.lose_disk()

    def term_of_bob() -> int:
        with blocking.connect(third.endpoint) as client:
            for name in (KEYS[0], KEYS[-1], f"{SET}/new"):
                with pytest.raises(LeaseRefused, match="alice"):
                    client.try_acquire(name, "alice")
            assert client.list() == []
            return client.acquire(KEYS[-1], "bob").term

    before = term_of_bob()
    assert before > 1
    assert [info.name for info in quorum.ask(lambda client: client.list(f"{SET}/"), 1)] == KEYS

    # A recovery keeps only what a disk has (F9), and the third member may know the change without having stored it.
    second.kill()
    third.lose_disk()
    for node in quorum.nodes:
        quorum.launch(node, "--bootstrap", "--era", "1", "--longest-grant", "5s")
    quorum.wait_ready()
    assert term_of_bob() > before
