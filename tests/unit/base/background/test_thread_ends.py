"""The order of forks and the ends of threads, with a scripted ``/proc`` and without a real pause."""

import os
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from leaderlease.base.background import thread_ends
from leaderlease.base.background.thread_ends import LOOKS_MAX, ThreadEnds


class Scene:
    """One thread, which the kernel lists until ``vanish``. Each pause runs the next of ``steps``."""

    def __init__(self) -> None:
        self.is_listed = True
        self.pauses = 0
        self.steps: list[Callable[[], object]] = []
        self.ends = ThreadEnds(self.pause)
        self.os = SimpleNamespace(readlink=lambda _: "1/task/2", access=lambda *_: self.is_listed, F_OK=os.F_OK)

    def pause(self, _: float) -> None:
        self.pauses += 1
        if self.steps:
            self.steps.pop(0)()

    def vanish(self) -> None:
        self.is_listed = False


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    made = Scene()
    monkeypatch.setattr(thread_ends, "os", made.os)
    return made


def test_fork_waits_until_an_ending_thread_is_gone(scene: Scene) -> None:
    scene.ends.begin()
    scene.steps = [int, scene.vanish]
    scene.ends.before_fork()
    assert scene.pauses == 2


def test_thread_ends_only_after_every_fork_that_is_under_way(scene: Scene) -> None:
    scene.ends.before_fork()
    scene.steps = [scene.ends.before_fork, scene.ends.after_fork, scene.ends.after_fork]
    scene.ends.begin()
    assert scene.pauses == 3


def test_thread_that_stays_delays_only_one_fork(scene: Scene) -> None:
    scene.ends.begin()
    scene.ends.before_fork()
    scene.ends.after_fork()
    scene.ends.before_fork()
    assert scene.pauses == LOOKS_MAX


def test_thread_ends_although_a_fork_never_finishes(scene: Scene) -> None:
    scene.ends.before_fork()
    scene.ends.begin()
    assert scene.pauses == LOOKS_MAX


def test_child_waits_for_no_fork_of_its_parent(scene: Scene) -> None:
    scene.ends.before_fork()
    scene.ends.reset()
    scene.ends.begin()
    assert scene.pauses == 0


def test_nothing_waits_without_proc(scene: Scene) -> None:
    def missing(path: str) -> str:
        raise FileNotFoundError(path)

    scene.os.readlink = missing
    scene.ends.begin()
    scene.ends.before_fork()
    assert scene.pauses == 0
