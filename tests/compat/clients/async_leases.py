"""Uses leases through the async client. Prints the SDK's path and the term."""

import asyncio
import json
import sys

import leaderlease


async def until_renewed(lease: leaderlease.Lease) -> None:
    least = lease.remaining()
    while (remaining := lease.remaining()) <= least:
        lease.check()
        least = remaining
        await asyncio.sleep(0.02)


async def main() -> None:
    async with leaderlease.connect(sys.argv[1], wait=5) as client:
        await client.declare("mixed/declared", duration="5s", identities=["a"])
        async with client.lead("mixed/asyncio", "alice", duration="3s") as lease:
            await until_renewed(lease)
            assert (await client.get("mixed/asyncio")).holder.name == "alice"
            assert await client.verify("mixed/asyncio", lease.term)
            assert not await client.try_acquire("mixed/asyncio", "bob")
        assert (await client.status()).members_healthy == 3
        assert "mixed/declared" in await client.declared("mixed/")
    print(json.dumps({"sdk": leaderlease.__file__, "term": lease.term}))


asyncio.run(main())
