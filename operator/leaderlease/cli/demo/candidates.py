"""Management of the candidate processes used by ``leaderlease demo``."""

import asyncio
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.cli.demo.candidate import Event
from leaderlease.errors import LeaderLeaseError
from leaderlease.local.quorum import die_with_parent

END_TIMEOUT_S: Final = 2.0
"""How long to wait for a killed candidate to exit."""


class DemoFailed(LeaderLeaseError):
    """An expected step of the demo did not happen."""


class CandidateProcess:
    """A candidate process in the demo.

    Attributes:
        first_endpoint: The node that the candidate connects to first.
    """

    def __init__(self, identity: str, process: asyncio.subprocess.Process, first_endpoint: str) -> None:
        self.identity = identity
        self.process = process
        self.first_endpoint = first_endpoint
        self.has_asked = asyncio.Event()
        self.asked_at_s = 0.0
        self.is_expected_to_end = False


class Cast:
    """The group of candidate processes that compete for the demo's lease.

    Args:
        folder: The directory for the candidates' log files.
        lease: The lease name, as ``namespace/name``.
        duration: The lease duration, in a form that the SDK accepts.
        endpoints: The node addresses. Candidate i connects to endpoint i first.
    """

    def __init__(self, folder: Path, lease: str, duration: str, endpoints: Sequence[str]) -> None:
        self.candidates: dict[str, CandidateProcess] = {}
        self._folder = folder
        self._lease = lease
        self._duration = duration
        self._endpoints = list(endpoints)
        self._events: asyncio.Queue[tuple[CandidateProcess, Event]] = asyncio.Queue()
        self._passed_over: list[tuple[CandidateProcess, Event]] = []
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self, identity: str) -> CandidateProcess:
        """Start a new candidate process with the given identity."""
        at = len(self.candidates) % len(self._endpoints)
        endpoints = self._endpoints[at:] + self._endpoints[:at]
        with (self._folder / f"{identity}.log").open("wb") as log:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", "leaderlease.cli.demo.candidate", self._lease, identity, self._duration),
                *endpoints,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
                start_new_session=True,
                preexec_fn=die_with_parent(),
            )
        candidate = self.candidates[identity] = CandidateProcess(identity, process, endpoints[0])
        self._tasks.append(asyncio.create_task(self._listen(candidate)))
        return candidate

    async def expect(
        self, kind: str, timeout_s: float, candidate: CandidateProcess | None = None
    ) -> tuple[CandidateProcess, Event]:
        """Wait for and return the next unread event of this kind, from ``candidate`` if given.

        Raises:
            DemoFailed: The wait timed out, or a candidate lost its lease, failed or exited.
        """
        who = candidate.identity if candidate is not None else "any candidate"
        for i, (sender, event) in enumerate(self._passed_over):
            if event.kind == kind and candidate in (None, sender):
                return self._passed_over.pop(i)
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    sender, event = await self._events.get()
                    if event.kind in ("lost", "failed", "ended") and not sender.is_expected_to_end:
                        raise DemoFailed(
                            f"{sender.identity} reported {event.kind!r}: {event.text or 'no reason given'}"
                        )
                    if event.kind == kind and candidate in (None, sender):
                        return sender, event
                    self._passed_over.append((sender, event))
        except TimeoutError:
            raise DemoFailed(f"timed out after {timeout_s:g} s waiting for {who} to report {kind!r}") from None

    async def ask(self, candidate: CandidateProcess, command: str, answer: str, timeout_s: float) -> Event:
        """Send a command to a candidate and wait for its response. Raises the same errors as :meth:`expect`."""
        self.tell(candidate, command)
        return (await self.expect(answer, timeout_s, candidate))[1]

    def tell(self, candidate: CandidateProcess, command: str) -> None:
        """Send a command to a candidate."""
        assert candidate.process.stdin is not None
        candidate.process.stdin.write(command.encode() + b"\n")

    def kill(self, candidate: CandidateProcess) -> None:
        """Kill a candidate with SIGKILL, so that it has no chance to release its lease."""
        candidate.is_expected_to_end = True
        if candidate.process.returncode is None:
            candidate.process.kill()

    async def close(self) -> None:
        """Kill all remaining candidates and wait for them to exit."""
        for candidate in self.candidates.values():
            self.kill(candidate)
        if self.candidates:
            waits = [asyncio.ensure_future(one.process.wait()) for one in self.candidates.values()]
            await asyncio.wait(waits, timeout=END_TIMEOUT_S)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _listen(self, candidate: CandidateProcess) -> None:
        assert candidate.process.stdout is not None
        decode = msgspec.json.Decoder(Event).decode
        async for line in candidate.process.stdout:
            event = decode(line)
            if event.kind == "asking":
                candidate.asked_at_s = event.at_s
                candidate.has_asked.set()
            self._events.put_nowait((candidate, event))
        await candidate.process.wait()
        text = f"its process exited with code {candidate.process.returncode}; {self._read_last_log_line(candidate)}"
        self._events.put_nowait((candidate, Event("ended", 0.0, text=text)))

    def _read_last_log_line(self, candidate: CandidateProcess) -> str:
        lines = (self._folder / f"{candidate.identity}.log").read_text(errors="replace").splitlines()
        return lines[-1] if lines else "it wrote nothing to its log"
