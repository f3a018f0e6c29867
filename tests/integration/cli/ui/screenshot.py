"""Takes the picture of the page for the manual, from five real nodes. ``make screenshot`` runs it.

The pauses give the terms their lengths.
"""

import contextlib
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import expect

from leaderlease import blocking
from support.browser import chromium
from support.commands import Candidate
from support.processes import Quorum
from support.ui import Ui

OPEN = "shop/billing"
HELD = {
    "data/compactor": "compactor-0",
    "data/etl-scheduler": "etl-scheduler-7c9d5b6f4-x2lqp",
    "data/kafka-mirror": "kafka-mirror-1",
    "data/postgres-backup": "postgres-backup-0",
    "infra/autoscaler": "autoscaler-5f7b8c9d6-h8tzw",
    "infra/dns-sync": "dns-sync-6d4cf56db-9kmvr",
    "payments/ledger": "ledger-2",
    "payments/settlement": "settlement-84b6d7f9c-qj4wn",
    "search/crawler": "crawler-3",
    "search/indexer": "indexer-0",
    "shop/carts": "carts-59f8d4b7c-m7rbd",
    "shop/inventory": "inventory-1",
    "shop/mailer": "mailer-6b9c7d5f8-tc5xk",
    "shop/orders": "orders-0",
}


@contextlib.contextmanager
def staged(quorum: Quorum) -> Iterator[None]:
    """Hold some leases, and give one of them a history with a release and an expiry."""
    endpoints = ",".join(quorum.endpoints)
    with blocking.connect(endpoints) as client, contextlib.ExitStack() as candidates:
        client.declare("payments/refunds", duration="10s")
        client.declare("infra/migration", duration="never", mode="Paused")
        client.declare(OPEN, duration="3s")
        client.acquire("data/reports", "reports-0").release()
        for number, (name, holder) in enumerate(HELD.items()):
            for _ in range(number * 7 % 5):
                client.acquire(name, holder).release()
            client.acquire(name, holder, duration="15s")
            time.sleep(0.5)
        first = client.acquire(OPEN, "billing-0")
        time.sleep(7)
        first.release()
        second = client.acquire(OPEN, "billing-1")
        time.sleep(10)
        client.let_expire(second)
        candidates.enter_context(Candidate(endpoints, OPEN, "billing-2", "3s")).wait()
        for name in ("billing-0", "billing-1"):
            candidates.enter_context(Candidate(endpoints, OPEN, name, "3s"))
        time.sleep(9)
        yield


def main(target: Path) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        Quorum(Path(folder), 5) as quorum,
        Ui(Path(folder), quorum.endpoints) as ui,
        chromium() as browser,
        staged(quorum),
    ):
        page = browser.new_page(viewport={"width": 1280, "height": 781}, device_scale_factor=1.5)
        page.goto(f"{ui.url}#/leases/{OPEN}")
        expect(page.locator("#pulse")).to_contain_text("Live")
        expect(page.locator(".reason")).to_have_text("Held")
        page.screenshot(path=target)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
