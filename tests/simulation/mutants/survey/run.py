"""Try every small change that mutmut knows, and print those that no unit test notices: ``run.py [NAME...]``.

Each NAME is a group from ``groups.py`` (by default ``paxos``), a folder (``node/engine/lease/``), a file
(``client/lease``) or a function (``paxos/quorum.majority``). The prefix ``paxos/`` may be omitted before a file name.

Many survivors are harmless, such as the changed text of a message. So the survey fails only if it tries no change, or
if the tests fail on the original code.
"""

import argparse
import os
import sys
import time
from collections import Counter
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[3]
UNIT = TESTS / "unit"
MINUTES = 60.0

sys.path.insert(0, str(TESTS))
from simulation.mutants.survey.changes import Variant, variants  # noqa: E402  (after the path is set)
from simulation.mutants.survey.groups import LEFT_OUT, TESTS_OF, selected  # noqa: E402
from simulation.mutants.survey.trials import ENDLESS, FAILED, SURVIVED, Trials  # noqa: E402

PYTEST = [
    *("-qq", "-s", "-m", "not slow", "-o", "timeout=0", "-p", "no:cacheprovider", "-p", "no:cov"),
    *(f"--ignore={UNIT / name}" for name in LEFT_OUT),
]


def main() -> int:
    """Print each survivor when it is found, and then a total."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=["paxos"], metavar="GROUP|FOLDER/|FILE[.FUNCTION]")
    parser.add_argument("--minutes", type=float, default=MINUTES, help="stop after so many, and count what is left")
    parser.add_argument("--workers", type=int, default=os.cpu_count() or 1)
    asked = parser.parse_args()
    os.chdir(TESTS.parent)
    until = time.monotonic() + asked.minutes * 60
    try:
        places = selected(asked.names)
    except LookupError as error:
        parser.error(str(error))
    changes = [variant for module in places for variant in variants(module) if variant.place in places[module]]
    if not changes:
        parser.error(f"nothing can be changed in {' or '.join(asked.names)}")
    counts: Counter[str] = Counter()

    def on_verdict(variant: Variant, verdict: str) -> None:
        counts[verdict] += 1
        if verdict == SURVIVED:
            old, new = variant.change()
            print(f"survived in {variant.module}, {variant.place}:\n  - {old}\n  + {new}")

    print(f"trying {len(changes)} changes, after one slow run that finds the lines that each test reaches")
    tests = {str(UNIT / path) for module in places for path in TESTS_OF[module.partition("/")[0]]}
    if pytest.main([*PYTEST, *sorted(tests)], [Trials(changes, asked.workers, until, on_verdict)]):
        return 1
    noticed, survived = counts[FAILED] + counts[ENDLESS], counts[SURVIVED]
    print(
        f"{len(changes)} changes: {noticed} noticed, {survived} survived, {len(changes) - noticed - survived} untried"
    )
    return 0 if noticed or survived else 1


if __name__ == "__main__":
    raise SystemExit(main())
