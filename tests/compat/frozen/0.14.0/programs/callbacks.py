import asyncio

import leaderlease


async def lead(lease: leaderlease.Lease) -> None:
    lease.check(need=0.3)
    print(f"leading under term {lease.term}")
    await asyncio.sleep(0.3)


async def main() -> None:
    async with leaderlease.connect() as client:
        await leaderlease.elect(
            client,
            "shop/carts",
            "alice",
            on_started=lead,
            on_stopped=lambda: print("not leading any more"),
            on_new_leader=lambda identity, term: print(f"{identity} leads under term {term}"),
        )


asyncio.run(main())
