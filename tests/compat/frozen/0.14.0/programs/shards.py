import asyncio

import leaderlease


async def work(shard: int, lease: leaderlease.Lease) -> None:
    while True:  # cancelled when the shard moves or is lost
        lease.check(need=0.2)  # before each action; send lease.term with each write
        print(f"shard {shard} of {lease.shard_count}, term {lease.term}", flush=True)
        await asyncio.sleep(1)


async def main() -> None:
    async with leaderlease.connect() as client:
        await client.shards("shop/queues", "alice", work)


asyncio.run(main())
