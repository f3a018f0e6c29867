"""Tests that a voting node never blocks its event loop on file I/O.

They also check that a node reports when it is waiting for the previous owner of its disk.
"""

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

import leaderlease
from leaderlease.client.transport.standing import ask_standing
from leaderlease.conventions.eras import cluster_of
from leaderlease.errors import DiskFailed, Excluded, StorageError
from leaderlease.node.lifecycle import files
from leaderlease.node.lifecycle.disk import reason_to_wait, wait_for_last_owner
from leaderlease.node.lifecycle.facts import ClusterHistory
from leaderlease.node.lifecycle.files import HistoryWriter
from leaderlease.node.lifecycle.start import Lifecycle
from leaderlease.node.storage import in_use_marker
from leaderlease.wire.standing import WAITING, Inquiry
from support.nodes import CLUSTER
from support.threads import no_new_threads
from support.three import WAIT_S, Three, running
from support.vanishing import copy_in_use
from support.waiting import until_async


@contextlib.contextmanager
def _stalled_files(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Block every read of the files next to the database, and fail if one runs on the event loop."""
    loop_thread, answers, read = threading.current_thread(), threading.Event(), files._read

    def stalled(*arguments: Any) -> Any:
        assert threading.current_thread() is not loop_thread, "the event loop blocked on the disk"
        answers.wait(WAIT_S)
        return read(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(files, "_read", stalled)
        try:
            yield
        finally:
            answers.set()


@pytest.mark.slow
@running
async def test_member_keeps_serving_while_a_metadata_write_is_stalled(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    hello = three.nodes[1].hello()
    news = msgspec.structs.replace(hello, standing=msgspec.structs.replace(hello.standing, locks_flag_era=0))
    with _stalled_files(monkeypatch):
        three.nodes[0].lifecycle.hear(news)
        async with leaderlease.connect(three.endpoints[0], wait=WAIT_S) as client:
            assert (await client.status()).is_quorum_available
    await three.stop(0)
    assert files.read_history(three.data[0], CLUSTER).locks_flag_era == 0


@running
async def test_excluded_node_stops_voting_immediately_even_if_its_disk_is_stalled(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = three.nodes[0]
    with _stalled_files(monkeypatch):
        node.lifecycle.bar("it was copied")
        assert node.sessions.driver.is_stopped
        await until_async(lambda: node.storage is None)
        done, _ = await asyncio.wait({three.tasks[0]}, timeout=0.3)
        assert not done
    with pytest.raises(Excluded):
        await three.ended(0)
    assert files.read_history(three.data[0], CLUSTER).proof == "it was copied"


@running
async def test_member_serves_recovery_data_to_a_peer_even_if_its_disk_is_stalled(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    asking = msgspec.structs.replace(three.nodes[1].hello(), inquiry=Inquiry(carried_from=0))
    with _stalled_files(monkeypatch):
        assert three.nodes[0].lifecycle.carried_part(asking) is not None


async def test_stalled_metadata_write_times_out_with_a_disk_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer = HistoryWriter(tmp_path, lambda error: None)
    with _stalled_files(monkeypatch):
        writer.write(CLUSTER, ClusterHistory(mark=1))
        with pytest.raises(DiskFailed, match=files.MARKS):
            await writer.finish(0.01)


async def test_metadata_write_fails_if_no_thread_can_start(tmp_path: Path) -> None:
    failures: list[StorageError] = []
    writer = HistoryWriter(tmp_path, failures.append)
    with no_new_threads():
        writer.write(CLUSTER, ClusterHistory(mark=1))
        with pytest.raises(DiskFailed, match=files.MARKS) as caught:
            await writer.finish(WAIT_S)
    assert failures == [caught.value]


@pytest.mark.slow
@running
async def test_known_clusters_file_is_read_even_if_no_thread_can_be_started(three: Three, tmp_path: Path) -> None:
    await three.stop(*three.tasks)
    known = tmp_path / "known"
    known.write_text(f"{cluster_of(CLUSTER, 1)}\n")
    config = msgspec.structs.replace(three.nodes[0].config, known_clusters=known)
    lifecycle = Lifecycle(config, None, on_failure=lambda error: None, on_proof=lambda proof: None)
    with no_new_threads():
        await lifecycle.probe_addresses()
    assert lifecycle.facts.listed == 1


@running
async def test_node_accepts_no_peers_while_another_process_may_still_be_using_its_disk(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    crashed = copy_in_use(three.data[1], three.data[1].with_name("crashed"))
    await three.stop(1)
    three.data[1] = crashed
    monkeypatch.setattr(in_use_marker, "kernel", lambda: "after a reboot")
    three.launch(1, disk_timeout_s=2)
    await until_async(lambda: three.nodes[1].listeners.clients)
    standing = await ask_standing(three.endpoints[1], timeout_s=WAIT_S)
    assert (standing.state, standing.is_ready) == (WAITING, False)
    assert "waiting 50.5 s" in standing.reason
    assert three.nodes[1].listeners.peers is None


def test_message_about_waiting_for_the_disk_includes_the_duration_and_end_time() -> None:
    assert "50.5 s, until 01:00:50 UTC" in reason_to_wait(Path("data"), 50.5, 3_600.0)


async def test_fast_event_loop_clock_does_not_shorten_the_wait_to_take_over_a_disk() -> None:
    readings = [0.0, 0.0, 0.009, 0.01]
    left: list[int] = []
    storage = SimpleNamespace(wait_s=0.01, settle=lambda done: (left.append(len(readings)), done()))
    await wait_for_last_owner(storage, lambda: readings.pop(0))
    assert left == [0]
