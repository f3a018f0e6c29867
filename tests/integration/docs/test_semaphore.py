"""Runs the semaphore of docs/locks.md against a real node: the page's program, and its requests to real sidecars."""

import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from leaderlease import LeaseRefused, blocking
from support.documented import type_in
from support.durations import LONG_LEASE, SHORT_LEASE
from support.manual import DOCS, block
from support.processes import Quorum
from support.sidecars import Sidecar, Sidecars
from support.waiting import PATIENCE_S, until

PAGE = (DOCS / "locks.md").read_text()
PROGRAM = block("locks.md", "python", "client.slot")
RECIPE = (DOCS.parent / "tests/compat/frozen/0.14.0/programs/semaphore.py").read_text()
"""A program that takes the queue and polls the slots itself."""
(DECLARE,) = re.findall(r"`(leaderlease declare shop/slots[^`]*)`", PAGE)
(SIDECAR_OPTION,) = re.findall(r"`(--locks shop/slots)`", PAGE)
(RUN_OPTION,) = re.findall(r"`(--lease shop/slots/[^`]*)`", PAGE)
(BODY,) = re.findall(r'`(\{"name": "slots"[^`]*)`', PAGE)
LIMIT = 3
SLOTS = [f"shop/slots/{number}" for number in range(LIMIT)]
QUEUE = "shop/slots/queue"
Work = Callable[..., None]


class Callers:
    """Runs callers in threads. Each works until the test lets it finish.

    Attributes:
        began: The callers that have begun to work, in that order.
        working: The slot of each caller that works now.
        most: The highest number of callers that have worked at once.
        variables: The global variables of each caller that runs the page's program.
    """

    def __init__(self, client: blocking.Client, sidecars: Sidecars, threads: ThreadPoolExecutor) -> None:
        self.client = client
        self.sidecars = sidecars
        self.began: list[str] = []
        self.working: dict[str, str] = {}
        self.most = 0
        self.variables: dict[str, dict[str, Any]] = {}
        self._threads = threads
        self._lock = threading.Lock()
        self._ends: dict[str, threading.Event] = {}
        self._calls: dict[str, Future[None]] = {}

    def in_python(self, name: str, program: str = PROGRAM) -> None:
        """Start the page's program, with the work in the place of its ``print``."""

        def call(work: Work) -> None:
            self.variables[name] = {"print": lambda _text, slot, *_: work(slot)}
            exec(program.replace('"alice"', repr(name)), self.variables[name])

        self._start(name, call)

    def over_http(self, name: str) -> None:
        """Start a sidecar, and a caller that sends the page's request."""
        sidecar = self.sidecar(name)
        self._start(name, lambda work: work_in_slot(sidecar, work))

    def sidecar(self, name: str) -> Sidecar:
        return self.sidecars.start(name, "shop/slots", *SIDECAR_OPTION.split())

    def _start(self, name: str, call: Callable[[Work], None]) -> None:
        end = self._ends[name] = threading.Event()

        def work(slot: str) -> None:
            with self._lock:
                self.working[name] = slot
                self.began.append(name)
                self.most = max(self.most, len(self.working))
            assert end.wait(PATIENCE_S)
            with self._lock:
                del self.working[name]

        self._calls[name] = self._threads.submit(call, work)

    def finish(self, name: str) -> None:
        """Let a caller finish, wait for it, and raise its exception."""
        self._ends[name].set()
        self._calls[name].result(PATIENCE_S)

    def close(self) -> None:
        """End the callers that a failed test has left, which could wait without end."""
        for end in self._ends.values():
            end.set()
        for variables in self.variables.values():
            if "client" in variables:
                variables["client"].close()

    def holder(self, key: str) -> str:
        info = self.client.get(key)
        return info.holder.name if info is not None and info.holder is not None else ""

    def held(self) -> list[str]:
        """Return the keys that have a holder."""
        return [key for key in (*SLOTS, QUEUE) if self.holder(key)]

    def until_working(self, name: str) -> None:
        until(f"{name} works, and has left the queue", lambda: name in self.began and self.holder(QUEUE) != name)

    def until_waiting(self, name: str) -> None:
        def is_waiting() -> bool:
            info = self.client.get(QUEUE)
            return info is not None and (name in info.candidates or self.holder(QUEUE) == name)

        until(f"{name} waits", is_waiting)


def work_in_slot(sidecar: Sidecar, work: Work) -> None:
    slot = sidecar.ask("POST", "/v1/locks", BODY)
    assert slot.status == 200, slot.body
    try:
        work(SLOTS[slot.json["slot"]])
    finally:
        sidecar.ask("POST", f"/v1/locks/{slot.json['id']}/release")


@pytest.fixture
def callers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callers]:
    """One node, because only the callers of one node are served strictly in order."""
    with ExitStack() as stack:
        threads = stack.enter_context(ThreadPoolExecutor(max_workers=2 * LIMIT))
        quorum = stack.enter_context(Quorum(tmp_path / "quorum", 1, auto_declare=False))
        monkeypatch.setenv("LEADERLEASE_ENDPOINTS", ",".join(quorum.endpoints))
        type_in(f"{DECLARE} --duration {LONG_LEASE}")
        client = stack.enter_context(blocking.connect())
        sidecars = stack.enter_context(closing(Sidecars(tmp_path, quorum.endpoints)))
        yield stack.enter_context(closing(Callers(client, sidecars, threads)))


@pytest.mark.parametrize("start", [Callers.in_python, Callers.over_http])
def test_three_callers_work_at_once_and_the_others_follow_in_order(
    callers: Callers, start: Callable[[Callers, str], None]
) -> None:
    for name in "abc":
        start(callers, name)
        callers.until_working(name)
    for name in "def":
        start(callers, name)
        callers.until_waiting(name)
    assert callers.working == dict(zip("abc", SLOTS, strict=True))

    for ending, following in ("bd", "ce", "af"):
        slot = callers.working[ending]
        callers.finish(ending)
        callers.until_working(following)
        assert callers.working[following] == slot
    for name in "def":
        callers.finish(name)
    assert (callers.began, callers.most, callers.held()) == (list("abcdef"), LIMIT, [])


def test_program_that_takes_the_keys_itself_shares_the_limit(callers: Callers) -> None:
    for name, program in zip("abcde", (RECIPE, PROGRAM, RECIPE, PROGRAM, RECIPE), strict=True):
        callers.in_python(name, program)
        (callers.until_working if name in "abc" else callers.until_waiting)(name)
    for ending, following in ("ad", "be"):
        callers.finish(ending)
        callers.until_working(following)
    for name in "cde":
        callers.finish(name)
    assert (callers.began, callers.most, callers.held()) == (list("abcde"), LIMIT, [])


@pytest.mark.slow
def test_keyboard_interrupt_of_a_waiter_releases_the_queue_before_its_client_closes(
    callers: Callers, tmp_path: Path
) -> None:
    for slot in SLOTS:
        callers.client.acquire(slot, "other")
    program = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n" + PROGRAM
    with subprocess.Popen([sys.executable, "-c", program], cwd=tmp_path, stderr=subprocess.PIPE) as waiter:
        try:
            callers.until_waiting("alice")
            waiter.send_signal(signal.SIGINT)
            assert b"KeyboardInterrupt" in waiter.communicate(timeout=PATIENCE_S)[1]
        finally:
            waiter.kill()
    assert callers.held() == SLOTS


@pytest.mark.slow
def test_undeclared_set_is_refused_instead_of_waited_for(callers: Callers) -> None:
    callers.client.withdraw("shop/slots")
    callers.in_python("a")
    with pytest.raises(LeaseRefused, match="shop/slots"):
        callers.finish("a")
    assert callers.sidecar("b").ask("POST", "/v1/locks", BODY).status == 403


@pytest.mark.slow
def test_sidecar_frees_the_slot_of_a_caller_that_has_died(callers: Callers) -> None:
    type_in(f"{DECLARE} --duration {SHORT_LEASE}")
    sidecar = callers.sidecar("dead")
    assert sidecar.ask("POST", "/v1/locks", BODY).status == 200
    type_in(f"{DECLARE} --duration {LONG_LEASE}")
    for name in "abc":
        callers.over_http(name)
    until("all slots are in use again", lambda: sorted(callers.working.values()) == SLOTS)
    for name in "abc":
        callers.finish(name)


@pytest.mark.slow
def test_largest_limit_applies_if_callers_disagree(callers: Callers) -> None:
    for name, limit in (("a", 1), ("b", 4), ("c", 4), ("d", 4)):
        callers.in_python(name, PROGRAM.replace(", 3,", f", {limit},"))
        callers.until_working(name)
    assert callers.most == 4
    for name in "abcd":
        callers.finish(name)


@pytest.mark.slow
@pytest.mark.usefixtures("callers")
def test_run_takes_the_slot_of_its_host() -> None:
    assert f"LEASE_NAME={SLOTS[1]}" in type_in(f"HOST_NUMBER=4; leaderlease run {RUN_OPTION} -- env | grep LEASE_NAME")
