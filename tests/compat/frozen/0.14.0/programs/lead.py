import asyncio

import leaderlease


async def main() -> None:
    async with leaderlease.connect() as client:
        try:
            async with client.lead("shop/billing", identity="alice") as lease:  # waits until elected
                for number in range(3):
                    lease.check(need=0.2)  # raises LeaseLost unless 0.2 s remain
                    print(f"write {number} with term {lease.term}")
                    await asyncio.sleep(0.1)
        except leaderlease.LeaseLost as error:
            print(f"stopped: {error}")


asyncio.run(main())
