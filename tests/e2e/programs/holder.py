"""A client that runs in a pod, acquires as many leases as it can, and holds them until it is killed."""

import asyncio
import os
from pathlib import Path

import leaderlease
from leaderlease.errors import LeaderLeaseError

POD, UID, SPACE = os.environ["POD_NAME"], os.environ["POD_UID"], os.environ["POD_NAMESPACE"]
LEASES = int(os.environ["LEASES"])
PAUSE_S = 0.5
IDENTITY = Path("/var/run/secrets/leaderlease.dev")


async def hold(client: leaderlease.Client, name: str) -> None:
    """Hold one lease, and campaign again whenever it is lost."""
    while True:
        try:
            lease = await client.acquire(name, POD)
        except LeaderLeaseError:  # retry until the lease is declared
            await asyncio.sleep(PAUSE_S)
        else:
            await lease.lost.wait()


async def main() -> None:
    """Campaign for all leases at once."""
    async with leaderlease.connect(
        tls=(None, None, str(IDENTITY / "ca.crt")),
        token=lambda: (IDENTITY / "token").read_text().strip(),
        name=POD,
        pod_uid=UID,
        wait=float("inf"),
    ) as client:
        await asyncio.gather(*(hold(client, f"{SPACE}/l{i}") for i in range(LEASES)))


if __name__ == "__main__":
    asyncio.run(main())
