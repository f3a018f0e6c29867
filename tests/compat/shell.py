"""Runs commands of any version as a user's shell would, and kills leftover processes."""

import json
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from support.commands import Ran
from support.program import Program
from support.releases import CURRENT, Code
from support.sidecars import Sidecar
from support.waiting import PATIENCE_S, until


def until_printed(program: Program, text: str) -> None:
    """Wait until a program prints ``text``. Fail immediately if the program exits first."""
    until(f"{program.name} prints {text!r}", lambda: text in program.output or not program.is_running)
    assert text in program.output, program.tail()


def json_lines(program: Program) -> list[Any]:
    """Parse the JSON objects in a program's output, one per line, ignoring an incomplete last line."""
    return [json.loads(line) for line in program.output.split("\n")[:-1] if line.startswith("{")]


def is_listening(port: int) -> bool:
    """Return whether a port on 127.0.0.1 accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def boottime_ms() -> float:
    """Return CLOCK_BOOTTIME in milliseconds. ``LEASE_DEADLINE`` and the leader file both use this clock."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) * 1000


class Holder(Program):
    """A ``leaderlease run`` process that writes a status file."""

    @property
    def status_file(self) -> Path:
        return self.log.with_suffix(".json")

    def until_elected(self) -> Self:
        until_printed(self, "elected")
        return self

    def until_renewed(self) -> None:
        """Wait for a renewal sent after this call. This takes two renewals, because one may already be in flight."""
        until("the status file exists", self.status_file.exists)
        deadlines = set()

        def has_moved_twice() -> bool:
            assert self.is_running, self.tail()
            deadlines.add(json.loads(self.status_file.read_text())["deadline_ms"])
            return len(deadlines) > 2

        until("two renewals", has_moved_twice)


class _SidecarOfVersion(Sidecar):
    code = CURRENT

    def launch(
        self, command: Sequence[str], environment: Mapping[str, str] | None = None, cwd: Path | None = None
    ) -> None:
        super().launch(command, self.code.environment(LEADERLEASE_APP_PORT="none"), self.directory)


class Shell:
    """Runs commands in a home directory against a quorum. Started programs are killed when the ``with`` block exits."""

    def __init__(self, home: Path, endpoints: Sequence[str] = ()) -> None:
        self.home = home
        self.endpoints = ",".join(endpoints)
        self._programs: list[Program] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *unused: object) -> None:
        for program in self._programs:
            program.kill()

    def environment(self, code: Code = CURRENT, **variables: str) -> dict[str, str]:
        """Return the environment for commands run in this shell."""
        endpoints = {"LEADERLEASE_ENDPOINTS": self.endpoints} if self.endpoints else {}
        return code.environment(HOME=str(self.home), **{**endpoints, **variables})

    def run(self, *words: str | Path, code: Code = CURRENT, stdin: str = "", **variables: str) -> Ran:
        """Run ``leaderlease`` and wait for it to exit."""
        return self._run([*code.command, *words], self.environment(code, **variables), stdin)

    def json(self, *words: str | Path, exit_code: int = 0) -> Any:
        """Run ``leaderlease`` with ``-o json``, check its exit code, and return its output."""
        ran = self.run(*words, "-o", "json")
        assert ran.code == exit_code, ran.err
        return json.loads(ran.out)

    def python(self, program: Path, *words: str, code: Code = CURRENT) -> Ran:
        """Run a Python program with the SDK version that ``code`` selects."""
        return self._run([*code.python, program, *words], self.environment(code))

    def start(self, *words: str | Path, **variables: str) -> Program:
        """Start ``leaderlease`` in the background."""
        program = Program(str(words[0]), self._next_log())
        self._programs.append(program)
        program.launch([*CURRENT.command, *map(str, words)], self.environment(**variables), self.home)
        return program

    def campaign(
        self, lease: str, *flags: str, command: Sequence[str] = ("sleep", "600"), code: Code = CURRENT
    ) -> Holder:
        """Start ``leaderlease run`` without waiting for it to be elected."""
        holder = Holder(f"run {lease}", self._next_log())
        self._programs.append(holder)
        words = ["run", "--lease", lease, "--status-file", str(holder.status_file), *flags, "--", *command]
        holder.launch([*code.command, *words], self.environment(code), self.home)
        return holder

    def hold(self, lease: str, *flags: str, code: Code = CURRENT) -> Holder:
        """Start ``leaderlease run``, and wait until it is elected."""
        return self.campaign(lease, *flags, code=code).until_elected()

    def sidecar(self, identity: str, *flags: str, code: Code = CURRENT, state: Path | None = None) -> Sidecar:
        """Start a sidecar, and wait until its API responds."""
        sidecar = _SidecarOfVersion(self.home, identity, ["--endpoints", self.endpoints, *flags])
        sidecar.code = code
        sidecar.state = state or sidecar.state
        self._programs.append(sidecar)
        return sidecar.start()

    def _next_log(self) -> Path:
        return self.home / f"program-{len(self._programs)}.log"

    def _run(self, command: Sequence[str | Path], environment: Mapping[str, str], stdin: str = "") -> Ran:
        done = subprocess.run(
            command, input=stdin, env=environment, cwd=self.home, capture_output=True, text=True, timeout=PATIENCE_S
        )
        return Ran(done.returncode, done.stdout, done.stderr)
