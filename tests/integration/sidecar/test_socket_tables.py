"""Tests of the port check (``liveness.py``) with tables in which a listener follows connections, as in gVisor."""

import asyncio
from pathlib import Path

import pytest

from leaderlease.sidecar import liveness
from leaderlease.sidecar.beat import Beat

PORT = 8080
CONNECTION = "   3: 0100007F:1F90 0100007F:4108 01 00000000:00000000 00:00000000 00000000     0        0        4 1"
LISTENER = "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0        1 1"
UNREADABLE = "unreadable"


def _write(table: Path, *lines: str) -> None:
    new = table.with_suffix(".new")
    new.write_text("\n".join(("  sl  local_address rem_address   st", *lines, "")))
    new.replace(table)


@pytest.fixture
def tables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path]:
    """The tables for IPv4 and IPv6, each with one connection to the port."""
    made = (tmp_path / "tcp", tmp_path / "tcp6")
    for table in made:
        _write(table, CONNECTION)
    monkeypatch.setattr(liveness, "TABLES", made)
    monkeypatch.setattr(liveness, "finds_listener", lambda _: False)
    return made


@pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])
def test_listener_is_found_behind_connections(tables: tuple[Path, Path], family: int) -> None:
    assert not liveness.is_listening(PORT)
    _write(tables[family], *[CONNECTION] * 1_000, LISTENER)
    assert liveness.is_listening(PORT)


def test_connections_are_not_read_if_the_listener_comes_first(tables: tuple[Path, Path]) -> None:
    _write(tables[0], CONNECTION, UNREADABLE)
    _write(tables[1], LISTENER, UNREADABLE)
    assert liveness.is_listening(PORT)


async def test_closed_port_is_seen_to_open_behind_connections(
    tables: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(liveness, "POLL_S", 0.001)
    reports: asyncio.Queue[bool] = asyncio.Queue()
    async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
        watch = tasks.create_task(liveness.watch_port(PORT, reports.put_nowait, Beat()))
        assert await reports.get() is False
        _write(tables[0], CONNECTION, LISTENER)
        assert await reports.get() is True
        _write(tables[0], CONNECTION)
        assert await reports.get() is False
        watch.cancel()
