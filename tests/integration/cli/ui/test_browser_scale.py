"""The page with 10 and with 10,000 leases at real nodes. With ``-s``, the test prints its timings."""

import asyncio
import itertools
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

import leaderlease
from support.processes import Quorum
from support.ui import Ui
from support.waiting import PATIENCE_S

pytestmark = pytest.mark.slow

HANDOVERS_PER_S = 100
FRAMES = 600
SCROLL = """async (frames) => {
  const grid = document.getElementById("list");
  const times = [];
  while (times.length <= frames) {
    grid.scrollTop += 100;
    times.push(await new Promise(requestAnimationFrame));
  }
  return times.slice(1).map((time, index) => time - times[index]);
}"""
TYPE = """(text) => [...text].map((_, index) => {
  const field = document.getElementById("filter-text");
  const began = performance.now();
  field.value = text.slice(0, index + 1);
  field.dispatchEvent(new Event("input", { bubbles: true }));
  document.body.getBoundingClientRect();
  return performance.now() - began;
})"""


async def hold_and_hand_over(
    quorum: Quorum, names: list[str], is_held: threading.Event, must_stop: threading.Event
) -> None:
    """Hold every lease, and keep passing them to new holders."""
    async with leaderlease.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
        leases = {}

        async def pass_on(name: str, holder: str) -> None:
            if name in leases:
                await leases[name].release()
            leases[name] = await client.acquire(name, holder, duration="5m")

        for first in range(0, len(names), 500):
            await asyncio.gather(*(pass_on(name, "alice") for name in names[first : first + 500]))
        is_held.set()
        turns = itertools.cycle(names)
        while not must_stop.is_set():
            batch = itertools.islice(turns, HANDOVERS_PER_S // 10)
            await asyncio.gather(asyncio.sleep(0.1), *(pass_on(name, "bob") for name in batch))
        await pass_on(names[-1], "carol")


@pytest.mark.parametrize("count", [10, 10_000])
def test_leases_are_scrolled_and_filtered_while_they_change(page: Page, tmp_path: Path, count: int) -> None:
    names = [f"team-{number % 100}/job-{number}" for number in range(count)]
    is_held, must_stop = threading.Event(), threading.Event()
    with Quorum(tmp_path, 3) as quorum, Ui(tmp_path, quorum.endpoints) as ui, ThreadPoolExecutor(1) as pool:
        holding = pool.submit(asyncio.run, hold_and_hand_over(quorum, names, is_held, must_stop))
        try:
            assert is_held.wait(3 * PATIENCE_S)
            began_s = time.monotonic()
            page.goto(ui.url)
            expect(page.locator("body")).to_have_attribute("data-phase", "live")
            loaded_s = time.monotonic() - began_s
            expect(page.locator("#list-foot")).to_contain_text(f"{count:,} leases")
            frames_ms = page.evaluate(SCROLL, FRAMES)
            rows = page.locator(".list-body .list-row").count()
            keys_ms = page.evaluate(TYPE, names[-1])
        finally:
            must_stop.set()
        holding.result()
        expect(page.locator(".list-body .holder")).to_have_text(["carol"])
        assert rows < 50
    print(
        f"\n{count:,} leases; first list: {loaded_s:.1f} s; rows with elements: {rows}; frames while scrolling: "
        f"p50 {statistics.median(frames_ms):.0f} ms, p99 {statistics.quantiles(frames_ms, n=100)[-1]:.0f} ms; "
        f"key in the filter: p50 {statistics.median(keys_ms):.0f} ms, slowest {max(keys_ms):.0f} ms"
    )
