"""Runs TLC, the TLA+ model checker, on the modules in ``spec/``.

To run one check from ``tests/simulation/model/configurations.py`` manually, use ``by_hand.py NAME`` beside it.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).parents[2]
SPEC = ROOT / "spec"
SHORT = ("-Xmx2g", "-Xss64m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
"""JVM options for runs of up to half a minute, where full JIT optimization costs more time than it saves."""
LONG = ("-Xmx5g", "-Xss64m", "-XX:+UseParallelGC")
"""JVM options for long runs. On long traces, TLC needs more than the default stack size of 1 MB."""
REPORT_CHARS = 3_000
"""The number of characters to keep at each end of a long report."""


def jar() -> Path | None:
    """Return the path of tla2tools.jar, trying TLA2TOOLS_JAR, then build/, then the newest version in ~/.m2."""
    if named := os.environ.get("TLA2TOOLS_JAR"):
        return Path(named) if Path(named).is_file() else None
    if (fetched := ROOT / "build" / "tla2tools.jar").is_file():
        return fetched
    found = sorted(Path.home().glob(".m2/repository/org/lamport/tla2tools/*/tla2tools-*.jar"))
    return found[-1] if found else None


def missing() -> str:
    """Return the missing prerequisite for running TLC, or an empty string if there is none."""
    if shutil.which("java") is None:
        return "no java"
    return "" if jar() is not None else "no tla2tools.jar (run spec/fetch-tla2tools, or set TLA2TOOLS_JAR)"


@dataclass(frozen=True)
class Configuration:
    """The constants for ``Lease.tla``, and the properties to check. Time is measured in ticks.

    Attributes:
        owner: The name of a definition in MC.tla that assigns each ballot to a client.
        duration: The lease duration. With ``Skew = 1`` and ``Margin = 2``, both the acceptors' waiting time and the
            holder's validity are ``duration - 1``.
        steps: The actions that are enabled in addition to Paxos.
        old, mid, new: The members of each epoch. Set ``new`` for one membership change, and also ``mid`` for two.
        floor: The minimum term set by a compaction during the first membership change.
        holders: The clients that renew and release the lease.
        is_superseded: Whether the search begins after the script in Superseded.tla.
    """

    owner: str
    ballots: int
    duration: int = 2
    steps: str = ""
    old: str = "a1 a2 a3"
    mid: str = ""
    new: str = ""
    floor: int = 0
    clients: str = "1 2"
    holders: str = "1"
    never: str = ""
    is_liveness: bool = False
    is_superseded: bool = False

    def text(self, mutant: str = "") -> str:
        """Return the TLC configuration file. ``mutant`` names a rule to disable."""
        new = self.new or self.old
        members = sorted({*self.old.split(), *self.mid.split(), *new.split()})
        constants = [f"{member} = {member}" for member in members]
        constants += [f"Old = {_set(self.old)}", f"Mid = {_set(self.mid)}", f"New = {_set(new)}"]
        constants += [f"Epochs = {1 + bool(self.mid) + bool(self.new)}", f"Floor = {self.floor}"]
        constants += [f"Clients = {_set(self.clients)}", f"NeverClients = {_set(self.never)}"]
        constants += [f"MaxB = {self.ballots}", f"Owner <- {self.owner}", f"Duration = {self.duration}"]
        constants += ["Skew = 1", "Margin = 2", "Block = 2", f"Holders = {_set(self.holders)}"]
        constants += [f"Steps = {_strings(self.steps)}", f"Mut = {_strings(mutant)}"]
        lines = ["CONSTANTS", *(f"    {line}" for line in constants)]
        if self.is_liveness:
            lines += ["SPECIFICATION ProgressSpec", "PROPERTY Progress"]
        else:
            lines += [
                f"SPECIFICATION {'Superseded' * self.is_superseded}Spec",
                "INVARIANT Belief",
                "INVARIANT Agreement",
            ]
            lines += ["PROPERTY Tokens", "PROPERTY Continuity", "PROPERTY OnTime"]
            # TLC fails on a symmetry set with one element, and the script tells the members apart.
            if len(members) > 1 and not self.is_superseded:
                lines += ["SYMMETRY Symmetry"]
        return "\n".join(lines) + "\n"

    @property
    def module(self) -> str:
        """The name of the TLA+ module to check."""
        return "Progress" if self.is_liveness else "Superseded" if self.is_superseded else "MC"


def _set(words: str) -> str:
    return "{" + ", ".join(words.split()) + "}"


def _strings(words: str) -> str:
    return "{" + ", ".join(f'"{word}"' for word in words.split()) + "}"


@dataclass(frozen=True)
class Result:
    """The result of a TLC run.

    Attributes:
        violated: The name of the violated invariant or property, "temporal" for a liveness property, or empty.
        is_complete: TLC explored every reachable state and found no error.
    """

    violated: str
    is_complete: bool
    generated: int
    distinct: int
    depth: int
    output: str = field(repr=False)

    @property
    def report(self) -> str:
        """The start and end of TLC's error output. The cause comes first, followed by a stack or a long trace."""
        lines = [line for line in self.output.splitlines() if not line.startswith("<<")]
        first = next((number for number, line in enumerate(lines) if line.startswith("Error:")), 0)
        text = "\n".join(lines[first:])
        if len(text) <= 2 * REPORT_CHARS:
            return text
        return f"{text[:REPORT_CHARS]}\n[...]\n{text[-REPORT_CHARS:]}"


def prepare(module: str, configuration: str, work: Path, *, workers: int, options: Sequence[str] = LONG) -> list[str]:
    """Write TLC's input files to ``work``, and return the command to run there."""
    work.mkdir(parents=True, exist_ok=True)
    for file in SPEC.glob("*.tla"):
        shutil.copy(file, work)
    (work / "run.cfg").write_text(configuration)
    # Use a separate temporary directory. TLC unpacks its standard modules there, so concurrent runs would conflict.
    command = ["java", *options, f"-Djava.io.tmpdir={work}", "-cp", str(jar()), "tlc2.TLC", "-deadlock", "-fp", "0"]
    return [*command, "-workers", str(workers), "-metadir", str(work / "states"), "-config", "run.cfg", module]


def run(module: str, configuration: str, work: Path, *, timeout_s: float, workers: int = 2) -> Result:
    """Check ``module`` (in ``spec/``, or written into ``work``) and return the result.

    Raises:
        subprocess.TimeoutExpired: It took longer than ``timeout_s`` seconds.
    """
    command = prepare(module, configuration, work, workers=workers, options=SHORT)
    done = subprocess.run(command, cwd=work, capture_output=True, text=True, timeout=timeout_s, check=False)
    return read(done.stdout + done.stderr)


def read(output: str) -> Result:
    """Parse TLC's output."""
    violated = ""
    if match := re.search(r"(?:Invariant|Action property) (\w+) is violated", output):
        violated = match[1]
    elif "Temporal properties were violated" in output:
        violated = "temporal"
    counts = re.findall(r"([\d,]+) states generated.*?, ([\d,]+) distinct states found", output)
    depth = re.search(r"The depth of the complete state graph search is (\d+)", output)
    generated, distinct = (int(number.replace(",", "")) for number in counts[-1]) if counts else (0, 0)
    is_complete = "No error has been found" in output
    return Result(violated, is_complete, generated, distinct, int(depth[1]) if depth else 0, output)
