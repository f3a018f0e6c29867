"""The choice between uvloop and asyncio's event loop (``event_loop.py``)."""

import asyncio
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.base.event_loop import UVLOOP_MIN, choose_loop
from support.floors import floors

WORKS = "from asyncio import new_event_loop\n"


@pytest.fixture
def uvloop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The file that is imported instead of uvloop."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "uvloop", raising=False)
    yield tmp_path / "uvloop.py"
    sys.modules.pop("uvloop", None)


def test_locked_uvloop_is_chosen() -> None:
    assert choose_loop().name == "uvloop"


def test_floor_is_that_of_the_extra() -> None:
    assert f"uvloop=={'.'.join(map(str, UVLOOP_MIN))}" in floors()


@pytest.mark.parametrize("version", ["0.23.0", "0.100.0", "1.0.0rc1"])
def test_recent_uvloop_is_chosen(uvloop: Path, version: str) -> None:
    uvloop.write_text(f"{WORKS}__version__ = {version!r}")
    assert choose_loop().name == "uvloop"


def test_absent_uvloop_is_not_a_fault(uvloop: Path) -> None:
    uvloop.write_text("raise ModuleNotFoundError(name='uvloop')")
    assert choose_loop() == ("asyncio", asyncio.new_event_loop, "")


@pytest.mark.parametrize(
    ("source", "named"),
    [
        (f"{WORKS}__version__ = '0.22.1'", "0.22.1"),
        (f"{WORKS}__version__ = '0.9.1'", "0.9.1"),
        (WORKS, "__version__"),
        ("import uvloop.part", "uvloop.part"),
        ("raise ImportError('undefined symbol')", "undefined symbol"),
        ("__version__ = '0.23.0'\ndef new_event_loop(): raise OSError('not permitted')", "not permitted"),
    ],
    ids=["old", "very old", "no version", "part missing", "not loadable", "no loop"],
)
def test_old_or_broken_uvloop_is_not_used_and_the_fault_is_named(uvloop: Path, source: str, named: str) -> None:
    uvloop.write_text(source)
    loop = choose_loop()
    assert (loop.name, loop.factory) == ("asyncio", asyncio.new_event_loop)
    assert named in loop.fault
