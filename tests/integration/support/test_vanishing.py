"""Tests that the harness handles a thread, descriptor, file or variable that vanishes right after it was listed."""

import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from support import witness
from support.apiserver import ApiError, ApiServer
from support.breaking import disk_threads
from support.disks import Owner
from support.vanishing import copy_in_use, of_threads, open_files
from support.waiting import until
from support.wrappers import descendants

ME = os.getpid()
After = Callable[[Callable[[], object]], None]


@pytest.fixture
def after_listing(monkeypatch: pytest.MonkeyPatch) -> After:
    """Call an action once, between the next listing of a folder and the return of its result."""

    def arrange(action: Callable[[], object]) -> None:
        pending = [action]

        def hooked(listing: Callable[..., Iterator[object]]) -> Callable[..., list[object]]:
            def listed(*arguments: object) -> list[object]:
                found = list(listing(*arguments))
                if pending:
                    pending.pop()()
                return found

            return listed

        monkeypatch.setattr(Path, "iterdir", hooked(Path.iterdir))
        monkeypatch.setattr(os, "listdir", hooked(os.listdir))

    return arrange


class Waiter:
    """A thread that runs until ``end`` is called."""

    def __init__(self) -> None:
        self._is_ending = threading.Event()
        thread = threading.Thread(target=self._is_ending.wait, daemon=True)
        thread.start()
        self.folder = Path(f"/proc/{ME}/task/{thread.native_id}")

    def end(self) -> None:
        self._is_ending.set()
        until("the thread has ended", lambda: not self.folder.exists())


def test_thread_that_ends_after_the_listing_is_skipped(after_listing: After) -> None:
    first, second = Waiter(), Waiter()
    after_listing(first.end)
    found = of_threads(ME, "comm")
    second.end()
    assert first.folder not in found
    assert second.folder in found


def test_witness_still_sees_the_threads_after_one_that_has_ended(after_listing: After) -> None:
    first, second = Waiter(), Waiter()
    after_listing(first.end)
    found = [thread.id for thread in witness._threads(ME)]
    second.end()
    assert second.folder.name in found


def test_witness_counts_the_last_wait_of_a_thread_that_ends_before_the_next_sample(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A process that starts a thread sleeps until that thread has run, and a name lookup ends right afterwards."""
    asleep = witness._Thread("1", ran_ms=5, waited_ms=0, is_runnable=False, is_blocked=False)
    starved = asleep._replace(id="2", is_runnable=True)
    watcher = witness.Witness(lambda: {1: witness.Watched("app")})
    samples = {0: [asleep, starved._replace(ran_ms=4)], 100: [asleep, starved], 200: [starved], 300: [], 400: []}
    for now_ms, threads in samples.items():
        monkeypatch.setattr(witness, "boot_ms", lambda now_ms=now_ms: now_ms)
        monkeypatch.setattr(witness, "_threads", lambda _, threads=threads: threads)
        watcher.look()
    assert [(one.since_ms, one.until_ms) for one in watcher.troubles if one.who == "app"] == [(100, 300)]


def test_api_request_is_not_affected_by_an_environment_variable_that_vanishes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Between two tests, pytest removes a variable while the threads of fixtures still send requests."""
    stopped = ApiServer(tmp_path)
    monkeypatch.setattr(type(os.environ), "__iter__", lambda _: iter(["VANISHED_PROXY"]))
    with pytest.raises(ApiError, match="refused"):
        stopped.get("/version")


def test_disk_thread_is_found_among_threads_that_come_and_go(after_listing: After, tmp_path: Path) -> None:
    before = set(threading.enumerate())
    storage = Owner().open(tmp_path / "data")
    try:
        (started,) = (thread.native_id for thread in set(threading.enumerate()) - before if thread.name == "storage")
        ending, staying = Waiter(), Waiter()
        after_listing(ending.end)
        until("the disk thread is found", lambda: Path(f"/proc/{ME}/task/{started}") in disk_threads(ME))
        assert staying.folder not in disk_threads(ME)
        staying.end()
    finally:
        storage.close()


def test_descriptor_that_is_closed_after_the_listing_is_skipped(after_listing: After, tmp_path: Path) -> None:
    with (tmp_path / "closed").open("w") as closed, (tmp_path / "open").open("w"):
        after_listing(closed.close)
        found = open_files(ME)
    assert {path for path in found if path.startswith(str(tmp_path))} == {str(tmp_path / "open")}


def test_process_that_has_ended_has_no_descendants() -> None:
    no_process = int(Path("/proc/sys/kernel/pid_max").read_text())
    assert descendants(no_process) == []


def test_file_that_is_removed_during_a_copy_is_skipped(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    folder = tmp_path / "data"
    folder.mkdir()
    for name in ("removed", "kept"):
        (folder / name).touch()
    make_folder = os.makedirs

    def remove_first(*arguments, **options) -> None:
        """Run when ``copytree`` has listed the files, and creates the target."""
        (folder / "removed").unlink()
        make_folder(*arguments, **options)

    monkeypatch.setattr(os, "makedirs", remove_first)
    assert [path.name for path in copy_in_use(folder, tmp_path / "copy").iterdir()] == ["kept"]
