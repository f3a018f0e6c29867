"""Runs the recipes of docs/run.md, with test scripts in place of their commands."""

import os
import shlex
import signal
import sys
from pathlib import Path

from support.program import Program
from support.wrappers import Runs


class Recipes:
    """Runs command lines from the docs, using the test's lease."""

    def __init__(self, runs: Runs, folder: Path) -> None:
        self._folder = folder
        self._started: list[Program] = []
        self._lease = runs.lease
        endpoints = ",".join(runs.quorum.endpoints)
        path = f"{folder}:{os.environ['PATH']}"
        self._variables = {**os.environ, "PATH": path, "LEADERLEASE_ENDPOINTS": endpoints}
        self._script("leaderlease", f'exec {shlex.quote(sys.executable)} -m leaderlease "$@"')

    def _script(self, name: str, text: str) -> Path:
        path = self._folder / name
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return path

    def start(self, line: list[str], command: str, *before: str, identity: str = "alice") -> Program:
        """Start a documented command line, prefixed with ``before``.

        The arguments after ``--`` are replaced with a script that runs ``command``.
        """
        job = self._script(f"job-{len(self._started)}", command)
        words = [*line[: line.index("--")], "--", str(job)]
        words[words.index("--lease") + 1] = self._lease
        program = Program(words[0], self._folder / f"output-{len(self._started)}")
        program.launch([*before, *words], {**self._variables, "LEADERLEASE_IDENTITY": identity})
        self._started.append(program)
        return program

    def close(self) -> None:
        """Stop all programs that are still running."""
        for program in self._started:
            if program.is_running:
                program.signal(signal.SIGTERM)
                program.exit_code()
