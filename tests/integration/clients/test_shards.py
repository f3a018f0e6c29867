"""Shards that move, and the shard of a key."""

import re
import subprocess
import sys
import zlib

import pytest

from integration.clients.lab import ONLY_RELEASE, Lab
from leaderlease.conventions.sets import SHARDS_MAX
from support.manual import DOCS, block

DOCUMENTED = {
    key: int(shard) for key, shard in re.findall(r"`([^`]+)` (?:is )?in shard (\d+)", (DOCS / "shards.md").read_text())
}


@pytest.mark.parametrize("count", [4, pytest.param(SHARDS_MAX, marks=pytest.mark.slow)])
def test_shard_moves_after_its_work_has_ended_and_returns_at_a_shutdown(lab: Lab, count: int) -> None:
    lab.declare(shards=count)
    first = lab.start(lab.sidecar(*ONLY_RELEASE, kind="shards"), "shards")
    assert first.until("start", count)["count"] == count
    second = lab.start(lab.sidecar(*ONLY_RELEASE, kind="shards"), "shards")
    second.until("start", count // 2)
    moved = second.events("start")
    ended = {one["shard"]: one for one in first.events("end")}
    assert ended.keys() == {one["shard"] for one in moved}
    assert all(ended[one["shard"]]["at_ms"] < one["at_ms"] for one in moved)

    second.shut_down()
    assert second.error() is None
    first.until("start", count + count // 2)
    ended = {one["shard"]: one for one in second.events("end")}
    assert all(ended[one["shard"]]["at_ms"] < one["at_ms"] for one in first.events("start")[count:])
    assert not first.events("log", level="warn") + second.events("log", level="warn")


@pytest.mark.slow
def test_work_that_returns_ends_the_call_and_releases_all_shards(lab: Lab) -> None:
    lab.declare(shards=4)
    driver = lab.start(lab.sidecar(*ONLY_RELEASE, kind="shards"), "shards")
    driver.until("start", 4)
    driver.finish()
    assert driver.error() is None
    assert [lab.holder(str(shard)) for shard in range(4)] == [""] * 4


@pytest.mark.slow
def test_shards_of_a_killed_process_move_without_a_port(lab: Lab) -> None:
    lab.declare(shards=4)
    first, second = (lab.start(lab.sidecar("--max-remaining", "2s", kind="shards"), "shards") for _ in range(2))
    second.until("start", 2)
    first.until("start")
    first.kill()
    lab.until("the second has all", lambda: len(second.events("start")) - len(second.events("end")) == 4)


@pytest.mark.parametrize("count", [16, *(pytest.param(one, marks=pytest.mark.slow) for one in (1, 7, SHARDS_MAX))])
def test_shard_of_a_key_is_the_same_as_in_python(lab: Lab, count: int) -> None:
    keys = [*DOCUMENTED, "", "😀", *(f"customer-{number}" for number in range(200))]
    shards = lab.start("", "hash", keys=keys, count=count).result()["value"]
    assert shards == [zlib.crc32(key.encode()) * count >> 32 for key in keys]


def test_python_hash_gives_the_shards_that_the_page_shows() -> None:
    assert len(DOCUMENTED) == 2
    for key, shard in DOCUMENTED.items():
        program = block("shards.md", "python", "crc32").replace("customer-42", key)
        assert subprocess.check_output([sys.executable, "-c", program], text=True) == f"shard {shard}\n"
