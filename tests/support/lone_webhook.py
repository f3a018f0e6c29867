"""A program that runs the operator's webhook on its own, for Secrets only. It takes a PEM file and prints its port."""

import asyncio
import sys
from pathlib import Path

from leaderlease.controller.injection.webhook import Webhook, WebhookSettings
from leaderlease.controller.metrics import Metrics
from leaderlease.controller.pki.webhook_certificate import Certificate


async def _serve(file: Path) -> None:
    webhook = Webhook(
        WebhookSettings(image="agent"), Certificate(file, file), api=None, targets=None, metrics=Metrics()
    )
    await webhook.start("127.0.0.1", 0)
    print(webhook.port, flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_serve(Path(sys.argv[1])))
