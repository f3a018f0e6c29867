import asyncio

import leaderlease


async def main() -> None:
    async with leaderlease.connect() as client:
        async with client.lead("shop/search", "alice") as lease:
            async for change in client.watch("shop/search"):  # one node's view
                print(change.kind, change.holder.name if change.holder else "nobody", change.term)
                break
            print("current:", bool(await client.verify("shop/search", lease.term)))  # asks a majority
        found = await client.get("shop/search")  # asks a majority
        print(found.state if found else "never held")


asyncio.run(main())
