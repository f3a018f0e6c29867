"""Change the code in every small way that mutmut knows, and see what the tests notice: ``general.py [FILE...]``.

``patches.py`` leaves out the rules that we thought of; this asks about the rest. Name one of ``GROUPS`` (by default
``paxos``), files (``acceptor``, ``node/engine/renewals``) or functions (``quorum.tally``). Every change that no
test notices is printed: it needs a test, or a reason in ``equivalent/``. Then ``--again`` tries only these changes,
those of edited functions, and those for which the time ran out.
"""

import argparse
import os
import sys
import time
from collections import Counter, defaultdict
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parent.parent
ROOT = TESTS.parent
RESULTS = ROOT / "build" / "mutation.txt"
MINUTES = 40.0

sys.path.insert(0, str(TESTS))
from mutants.changes import Change, Variant, rewords, stays_false, variants  # noqa: E402
from mutants.equivalent import EQUIVALENT  # noqa: E402
from mutants.groups import LEFT_OUT, TESTS_OF, selected  # noqa: E402
from mutants.trials import ENDLESS, FAILED, SURVIVED, Trials  # noqa: E402

PYTEST = [
    *("-qq", "-s", "-m", "fast", "-o", "timeout=0", "-p", "no:cacheprovider", "-p", "no:cov"),
    *(f"--ignore={TESTS / name}" for name in LEFT_OUT),
]
KNOWN = {Change(place, old, new) for _, entries in EQUIVALENT for place, old, *news in entries for new in news}
COLUMNS = ("changes", "noticed", "wording", "false", "listed", "survived", "untried")


def verdicts() -> dict[str, str]:
    """Return the last result of each change that was tried."""
    return dict(line.split() for line in RESULTS.read_text().splitlines())


def report(changes: list[Variant]) -> bool:
    """Print the unexplained changes and the score of each file; return whether nothing is left to do."""
    found, survivors = verdicts(), set()
    scores: dict[str, Counter[str]] = defaultdict(Counter)
    for variant in changes:
        column = "noticed" if found.get(variant.name) in (FAILED, ENDLESS) else "untried"
        if found.get(variant.name) == SURVIVED:
            survivors.add(change := variant.change())
            is_wording = variant.is_logging or rewords(change)
            reasons = {"wording": is_wording, "false": stays_false(change), "listed": change in KNOWN}
            column = next((reason for reason, applies in reasons.items() if applies), "survived")
            if column == "survived":
                print(f"SURVIVED {change.place}\n  - {change.old}\n  + {change.new}")
        scores[variant.module].update(("changes", column))
    scores["total"] = total = sum(scores.values(), Counter())
    places = {variant.place for variant in changes}
    for change in sorted(KNOWN - survivors):
        if change.place in places and not total["untried"]:
            print(f"equivalent/: no longer survives, or is no longer made: {change.place}: {change.new}")
    print(" " * 30, *(f"{column:>8}" for column in COLUMNS))
    for module, score in scores.items():
        print(f"{module:30}", *(f"{score[column]:8}" for column in COLUMNS))
    print('wording: only a message differs; false: None for False or ""; listed: explained in equivalent/')
    return not (total["survived"] or total["untried"])


def main() -> int:
    """Try the changes; end with 1 if one of them survives without a reason, or was not tried."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="*", default=["paxos"], metavar="GROUP|FILE[.FUNCTION]")
    parser.add_argument("--minutes", type=float, default=MINUTES, help="stop after so many, and count what is left")
    parser.add_argument("--again", action="store_true", help="keep earlier results, except for unexplained survivors")
    parser.add_argument("--workers", type=int, default=os.cpu_count() or 1)
    asked = parser.parse_args()
    os.chdir(ROOT)
    until = time.monotonic() + asked.minutes * 60
    try:
        places = selected(asked.files)
    except LookupError as error:
        parser.error(str(error))
    changes = [variant for module in places for variant in variants(module) if variant.place in places[module]]
    RESULTS.parent.mkdir(exist_ok=True)
    with RESULTS.open("a" if asked.again else "w", buffering=1) as results:
        found = verdicts()
        left = [variant for variant in changes if not _is_settled(variant, found.get(variant.name))]
        print(f"trying {len(left)} of {len(changes)} changes; the results so far are in {RESULTS.relative_to(ROOT)}")
        tests = {str(TESTS / path) for variant in left for path in TESTS_OF[variant.module.partition("/")[0]]}
        trials = Trials(left, asked.workers, until, lambda variant, verdict: print(variant.name, verdict, file=results))
        if left and pytest.main([*PYTEST, *sorted(tests)], [trials]):
            return 1
    return 0 if report(changes) else 1


def _is_settled(variant: Variant, verdict: str | None) -> bool:
    if verdict != SURVIVED:
        return verdict in (FAILED, ENDLESS)
    change = variant.change()
    return change in KNOWN or variant.is_logging or rewords(change) or stays_false(change)


if __name__ == "__main__":
    raise SystemExit(main())
