"""Mutation testing of the simulator: runs each mutant in ``mutants/`` with the fixed seeds 0, 1, 2 and so on.

    python tests/simulation/sim/mutation.py [--minutes M] [--seeds N] [--all] [--table] [WORD...]

The mutants of vacant leases on disk get the seeds from ``SHELVING_FROM`` on instead, of which only those run that
reach that code. Those of late grants get the seeds with ambushes.

Prints how many seeds it took to kill each mutant, and which check failed; ``--table`` prints a table. Every mutant gets
a few seeds first, and survivors get more until the time runs out. Results are saved in ``build/sim-mutants.json``, and
the next run resumes from them unless the production code or the simulator has changed.

``NOT_REACHED`` lists the mutants that random runs cannot kill; they are tried only with ``--all``, if at all. Exits
with 1 if any other mutant survived or was not tried. Directed tests kill every mutant (``mutants/run.py``).
"""

import argparse
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

TESTS = Path(__file__).resolve().parents[2]
ROOT = TESTS.parent
sys.path.insert(0, str(TESTS))
from simulation.mutants.patches import MUTANTS, Mutant  # noqa: E402  (after the path is set)
from simulation.mutants.vacant import VACANT  # noqa: E402
from simulation.sim.plan import AMBUSH_EVERY, AMBUSH_FROM, SHELVING_FROM  # noqa: E402

REPLACED = (
    "storage/sqlite.py",
    "storage/writer.py",
    "storage/directory.py",
    "storage/wal.py",
    "storage/lookups.py",
    "controller/",
    "sidecar/",
    "cli/",
    "node/node.py",
)
"""Code that the simulator replaces or omits. Directed tests and real processes cover its mutants."""
NOT_SIMULATED = "not simulated"
HONEST = "members do not lie"
CLOCKS = "the simulator's clocks stand in for the platform's"
FEW = "a keepalive needs a second message only above 4,096 leases"
COSTS_TIME = "it only delays an answer"
SECOND_LINE = "another rule protects this, so a failure needs a second bug"
SHOWN_ONLY_IF_IT_LIFTS = "proposers show evidence only where it lifts a guard"
TOUCHED_IN_TIME = "rare: a ballot must touch a vacant lease just before it would be dropped"
NOT_REACHED = {
    "an acceptor answers for a lease that it has not read": SECOND_LINE,
    "an outdated record is read while the node runs": "a simulated disk is damaged only while its node is down",
    "stored expiries are trusted after a version that ignores them": "all members here have the same version",
    "a member that has missed an epoch is a source for it": "a removed node must still wait for the epoch before",
    "a copy outlives the compaction during which it began": "the next epoch must be announced a moment after a page",
    "records that are verified together may have a bad checksum": "the sum over all rows finds it as well",
    "a page shows a lease as it was before it left memory": "rare: the lease must change and leave during one read",
    "a stored expiry outlives a repeated acceptance": "the promise of the next ballot refuses most repeats (S15)",
    "a member's own leases on disk are not compared": "rare: a source that omits nothing must lack such a lease",
    "a member that may be a source takes over leases": "rare: a third member must then copy from the sealed one",
    "a member that may be its own source takes over leases": "rare: it must then open from a former member",
    "a left-over term above the floor is dropped": "rare: a vacant term above the floor must be missing at a member",
    "a left-over lease with a new promise is dropped": TOUCHED_IN_TIME,
    "a value of this epoch counts as left over": "a new term is above the floor, so the term protects it too",
    "every lease on disk is dropped": TOUCHED_IN_TIME,
    "a learner keeps all vacant leases in memory": "it costs only memory",
    "equal sums start a catch-up": "it costs only traffic",
    "a holder that moves needs a ballot of the current epoch": "rare: a disk must stall just after that move",
    "a later grant hides the first one of a connection": "runs with ambushes have one lease",
    "a value of an earlier epoch lifts a guard": "rare: a holder must move to a member that missed its new ballot",
    "a read takes evidence of an earlier epoch": "rare: a holder must move to a member that missed its new ballot",
    "the holder's own ballot counts as evidence": SHOWN_ONLY_IF_IT_LIFTS,
    "evidence above the asking ballot counts": SHOWN_ONLY_IF_IT_LIFTS,
    "a renewal is acknowledged for another value": "one ballot has one value (R3)",
    "a renewal shortens a timer": "timers of one value only grow",
    "a volatile release ends a permanent lock": "nodes release such a lock durably",
    "a member that lacks the value is not sent it": "catch-up brings it later",
    "a promise counts as evidence": "a member without a value reports the lowest ballot",
    "the timer ends a millisecond early": "a holder stops 20 ms before",
    "a shorter duration ends the running timer": SECOND_LINE,
    "acceptances of any ballot count": SECOND_LINE,
    "half of the members count as a majority": "simulated quorums have 3, 5 or 7 nodes",
    "a record with a bad checksum is read": "the sum over all rows finds it as well",
    "a Nack for a duplicate request counts as a refusal": COSTS_TIME,
    "two incarnations use the same ballots": "a restart continues from the durable ceiling, one block higher",
    "a restarted proposer counts from zero": COSTS_TIME,
    "a ballot proposes twice": SECOND_LINE,
    "two values are accepted under one ballot": SECOND_LINE,
    "writes may complete out of order": SECOND_LINE,
    "a late block lowers the ceiling": "blocks become durable in the order in which they were asked for (R4)",
    "a Halt effect does not stop the driver": SECOND_LINE,
    "a halted node runs its remaining effects": SECOND_LINE,
    "a halted node handles its own messages": SECOND_LINE,
    "the second Renew of a keepalive is not waited for": FEW,
    "a holder rounds its validity up": "a holder stops 20 ms before",
    "validity has no margin beyond clock drift": "the drift margin suffices while clocks stay within their bound",
    "a duplicate page restarts timers": COSTS_TIME,
    "a silent holder gets new ballots for ten durations": COSTS_TIME,
    "a restarted node does not notice an expiry": "candidates look again by themselves, later",
    "a slewed clock counts as an exact one": CLOCKS,
    "a holder reads the wall clock": CLOCKS,
    "a list shows nonces": "no simulated client claims the nonce of another",
    "a watch shows nonces": "no simulated client claims the nonce of another",
    "any nonce can release a lease at another node": "no simulated client releases the lease of another",
    "a timed lease can be revoked": "the simulated operator revokes only permanent locks",
    "a duration outside the bounds is stored": HONEST,
    "a page is accepted from a member that was not asked": HONEST,
    "a client follows a node of another cluster": "strangers dial nodes, and no client dials a stranger",
    "read replies to an earlier incarnation count": "a restart closes the connections and drops their replies",
    "a counter that jumps too far is promised": HONEST,
    "a proposer adopts a counter that jumps too far": HONEST,
    "non-members count towards a quorum": SECOND_LINE,
    "a node stands by although a member would stop renewing": "all members here have the same version",
    "a standby interrupts a grant": COSTS_TIME,
    "a node stands by for a candidate that may not be the best": COSTS_TIME,
    "a standby replaces that of an earlier node": COSTS_TIME,
    "other nodes do not wait for the node that stands by": COSTS_TIME,
    "a node that stores the holder late does not stand by": COSTS_TIME,
    "a refused Accept waits for a member that is down": COSTS_TIME,
    "a promise from a non-member is used": SECOND_LINE,
    "the next ballot rejects a repeated Accept": COSTS_TIME,
    "the next ballot outlives a restart": COSTS_TIME,
    "a member with a candidate confirms the next ballot": COSTS_TIME,
    "a late refusal leaves the next ballot": COSTS_TIME,
    "a node does not yield to a candidate elsewhere": COSTS_TIME,
    "the release of a missed value wakes nobody": COSTS_TIME,
    "the next ballot counts as a standby": COSTS_TIME,
    "a node that missed the winner retries without a pause": COSTS_TIME,
    "an early ballot ignores the declaration": COSTS_TIME,
    "an early ballot starts although declarations are required": COSTS_TIME,
    "a refused early ballot waits for a silent member": COSTS_TIME,
    "a sealed member promises the next ballot": SECOND_LINE,
    "the next ballot outlives its epoch": SECOND_LINE,
    "an early ballot goes to an earlier version": "all members here have the same version",
}
"""Mutants that no seed can kill, and why."""
STORE = ROOT / "build" / "sim-mutants.json"
ROUNDS = (3, 10, 30, 100, 300, 1000)
"""The total number of seeds per mutant after each round. Only survivors enter the next round."""
WORKERS = 2
SEED_TIMEOUT_S = 90
"""The time limit for one seed, which normally takes about a second. A slower run is treated as hung."""
FAILED = re.compile(r"^seed (\d+): (.*)$", re.MULTILINE)


class Found(NamedTuple):
    """The result of the simulator runs for one mutant.

    Attributes:
        seeds: The number of seeds run, up to and including any seed that killed the mutant.
        said: The check that failed, or why the mutant could not be tried. Empty while it survives.
    """

    seeds: int = 0
    said: str = ""

    def __str__(self) -> str:
        if self.said:
            return f"{self.seeds}: {self.said}" if self.seeds else self.said
        return f"not by {self.seeds} seeds" if self.seeds else "not tried"


def reason_of(mutant: Mutant) -> str:
    """Return why no seed can kill the mutant, or an empty string if a seed should kill it."""
    package = ROOT / "operator" / "leaderlease"
    file = mutant.applied(package)[0].relative_to(package).as_posix()
    return NOT_SIMULATED if file.startswith(REPLACED) else NOT_REACHED.get(mutant.name, "")


class Campaign:
    """Runs mutants against one version of the code and stores the results.

    Args:
        scratch: The directory for a copy of that version, so that concurrent edits have no effect.
        until: The deadline, in seconds on the monotonic clock.
    """

    def __init__(self, scratch: Path, until: float) -> None:
        self._scratch, self._until = scratch, until
        for folder in ("operator", "tests"):
            shutil.copytree(ROOT / folder, scratch / folder, ignore=shutil.ignore_patterns("__pycache__", "*.pyc"))
        code = hashlib.sha256()
        for path in sorted(scratch.rglob("*.py")):
            if path.name == "mutation.py":
                continue
            if path.is_relative_to(scratch / "operator") or path.parts[-2] in ("sim", "support", "checkers"):
                code.update(path.read_bytes())
        self._code = code.hexdigest()
        kept = json.loads(STORE.read_text()) if STORE.is_file() else {}
        self.found = {name: Found(*one) for name, one in kept.get(self._code, {}).items()}

    def keep(self) -> None:
        """Save the results."""
        STORE.parent.mkdir(exist_ok=True)
        STORE.write_text(json.dumps({self._code: self.found}, indent=1))

    def try_until(self, mutant: Mutant, seeds: int) -> None:
        """Run more seeds on a surviving mutant, up to a total of ``seeds``."""
        before = self.found.get(self.key(mutant), Found())
        if not before.said and before.seeds < seeds and time.monotonic() < self._until:
            self.found[self.key(mutant)] = self._run(mutant, before.seeds, seeds)

    @staticmethod
    def key(mutant: Mutant) -> str:
        """Return the key of the mutant's result. A changed patch gets a new key even if its name is the same."""
        return hashlib.sha256("\0".join(mutant[:5]).encode()).hexdigest()

    def _run(self, mutant: Mutant, first: int, end: int) -> Found:
        with tempfile.TemporaryDirectory(prefix="mutant-") as scratch:
            operator = Path(scratch) / "operator"
            shutil.copytree(self._scratch / "operator", operator)
            try:
                path, text = mutant.applied(self._scratch / "operator")
            except ValueError as error:
                return Found(0, f"NOT APPLIED: {error}")
            (operator / path.relative_to(self._scratch / "operator")).write_text(text)
            environ = dict(os.environ, PYTHONPATH=str(operator), PYTHONDONTWRITEBYTECODE="1")
            script = str(self._scratch / "tests" / "sim" / "swarm.py")
            base = SHELVING_FROM if any(mutant.name == one[0] for one in VACANT) else 0
            only, every = ["--vacancies"] if base else [], 1
            if mutant.place == "_may_confirm":
                base, only, every = AMBUSH_FROM, ["--ambushes"], AMBUSH_EVERY
            seeds = f"{base + first * every}:{base + end * every}"
            command = [sys.executable, script, "--seeds", seeds, "--first", "--workers", "1", *only]
            left_s, own_s = max(1.0, self._until - time.monotonic()), SEED_TIMEOUT_S * (end - first)
            try:
                done = subprocess.run(
                    command, env=environ, capture_output=True, text=True, timeout=min(left_s, own_s), check=False
                )
            except subprocess.TimeoutExpired:
                return Found(first) if left_s < own_s else Found(end, "it does not end")
        failed = FAILED.search(done.stdout)
        if failed is not None:
            return Found((int(failed[1]) - base) // every + 1, failed[2].partition(":")[0][:60])
        return Found(end) if done.returncode == 0 else Found(0, f"BROKEN: {done.stderr.strip()[-200:]}")


def main() -> int:
    """Run the command line and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=20.0, help="for all of them together")
    parser.add_argument("--seeds", type=int, default=100, help="for each of them, at most")
    parser.add_argument("--all", action="store_true", help="try those, too, that no seed can kill")
    parser.add_argument("--table", action="store_true", help="print rows of a table in Markdown")
    parser.add_argument("words", nargs="*")
    options = parser.parse_args()
    if unknown := NOT_REACHED.keys() - {mutant.name for mutant in MUTANTS}:
        print(f"NOT_REACHED names what is no mutant: {', '.join(sorted(unknown))}")
        return 1
    wanted = [
        mutant
        for mutant in MUTANTS
        if not options.words or any(word in f"{mutant.name} {mutant.rule} {mutant.place}" for word in options.words)
    ]
    tried = [one for one in wanted if not reason_of(one) or (options.all and reason_of(one) != NOT_SIMULATED)]
    until = time.monotonic() + 60 * options.minutes
    with tempfile.TemporaryDirectory(prefix="mutants-") as scratch, ThreadPoolExecutor(WORKERS) as pool:
        campaign = Campaign(Path(scratch), until)
        for seeds in sorted({min(seeds, options.seeds) for seeds in (*ROUNDS, options.seeds)}):
            for _ in pool.map(lambda mutant, seeds=seeds: campaign.try_until(mutant, seeds), tried):
                campaign.keep()
    line = "| {1} | {0} | {2} |" if options.table else "{0:12} {1:58} {2}"
    verdicts = {mutant: campaign.found.get(campaign.key(mutant), Found()) for mutant in tried}
    for mutant in wanted:
        found = str(verdicts[mutant]) if mutant in verdicts else f"not reached: {reason_of(mutant)}"
        print(line.format(mutant.rule, mutant.name, found))
    killed = [found.seeds for found in verdicts.values() if found.seeds and found.said]
    broken = [found for found in verdicts.values() if found.said and not found.seeds]
    print(
        f"{len(killed)} of {len(tried)} killed, {sum(seeds <= 5 for seeds in killed)} of them by five seeds or fewer; "
        f"{len(wanted) - len(tried)} not reached; {len(broken)} could not be tried"
    )
    return int(len(killed) < len(tried))


if __name__ == "__main__":
    raise SystemExit(main())
