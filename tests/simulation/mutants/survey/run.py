"""Test every mutant that mutmut generates, and report the survivors: ``general.py [NAME...]``.

Each NAME is a group from ``groups.py`` (by default ``paxos``), a folder (``node/engine/lease/``), a file
(``client/lease``) or a function (``paxos/quorum.majority``). The prefix ``paxos/`` may be omitted before a file name.

A surviving mutant needs a test, a rule in ``equivalence.py`` or an entry in ``exemptions.toml``. With ``--again``, the
script tests only the survivors that are not exempt, the mutants of edited functions, and the mutants that the previous
run had no time to finish.
"""

import argparse
import os
import sys
import time
from collections import Counter, defaultdict
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[2]
ROOT = TESTS.parent
RESULTS = ROOT / "build" / "mutation.txt"
MINUTES = 40.0

sys.path.insert(0, str(TESTS))
from simulation.mutants.changes import Variant, variants  # noqa: E402
from simulation.mutants.equivalence import RULES, rule_for  # noqa: E402
from simulation.mutants.exemptions import EXEMPT, Site, listed_name  # noqa: E402
from simulation.mutants.groups import LEFT_OUT, TESTS_OF, selected  # noqa: E402
from simulation.mutants.trials import ENDLESS, FAILED, SURVIVED, Trials  # noqa: E402

PYTEST = [
    *("-qq", "-s", "-m", "fast", "-o", "timeout=0", "-p", "no:cacheprovider", "-p", "no:cov"),
    *(f"--ignore={TESTS / name}" for name in LEFT_OUT),
]
NOTICED = (FAILED, ENDLESS)
COLUMNS = ("changes", "noticed", "by rule", "listed", "survived", "untried")


def verdicts() -> dict[str, str]:
    """Return the latest result of each tested mutant, keyed by mutant name."""
    return dict(line.split() for line in RESULTS.read_text().splitlines())


def survivors(changes: list[Variant], found: dict[str, str]) -> dict[Site, list[Variant]]:
    """Return the surviving mutants that match no equivalence rule, grouped by function and mutation kind."""
    sites = defaultdict(list)
    for variant in changes:
        if found.get(variant.name) == SURVIVED and not rule_for(edit := variant.edit()):
            sites[Site(listed_name(variant.module, variant.place), edit.kind)].append(variant)
    return sites


def untried(changes: list[Variant], found: dict[str, str]) -> list[Variant]:
    """Return the mutants that have no conclusive result yet."""
    return [variant for variant in changes if found.get(variant.name) not in (*NOTICED, SURVIVED)]


def unsettled(changes: list[Variant], found: dict[str, str], exempt: Counter[Site]) -> list[Variant]:
    """Return the mutants that still need to be tested.

    These are the mutants without a conclusive result, and all survivors of any ``Site`` that has more survivors than
    ``exempt`` allows.
    """
    sites = survivors(changes, found)
    unexplained = [variant for site, there in sites.items() if len(there) > exempt[site] for variant in there]
    return unexplained + untried(changes, found)


def report(changes: list[Variant], found: dict[str, str], exempt: Counter[Site]) -> bool:
    """Print the non-exempt surviving mutants and each file's mutation score, and return whether the run passed."""
    columns = {variant.name: "untried" for variant in untried(changes, found)}
    sites = survivors(changes, found)
    for site, there in sites.items():
        columns |= {variant.name: "listed" for variant in there[: exempt[site]]}
        columns |= {variant.name: "survived" for variant in there[exempt[site] :]}
        if len(there) > exempt[site]:
            print(f"SURVIVED {site.place}: {site.kind} = {len(there)}, listed: {exempt[site]}")
            for change in map(Variant.change, there):
                print(f"  - {change.old}\n  + {change.new}")

    # A count that is too high would hide the next survivor.
    complete = {listed_name(variant.module, variant.place) for variant in changes}
    complete -= {listed_name(variant.module, variant.place) for variant in untried(changes, found)}
    outdated = [site for site in exempt if site.place in complete and len(sites[site]) < exempt[site]]
    for site in outdated:
        print(f"OUTDATED {site.place}: {site.kind} = {len(sites[site])}, listed: {exempt[site]}")

    scores: dict[str, Counter[str]] = defaultdict(Counter)
    for variant in changes:
        column = "noticed" if found.get(variant.name) in NOTICED else columns.get(variant.name, "by rule")
        scores[variant.module].update(("changes", column))
    scores["total"] = total = sum(scores.values(), Counter())
    print(" " * 32, *(f"{column:>8}" for column in COLUMNS))
    for module, score in scores.items():
        print(f"{module:32}", *(f"{score[column]:8}" for column in COLUMNS))
    print("by rule: see equivalence.py; listed: see exemptions.toml")
    return not (outdated or total["survived"] or total["untried"])


def report_rules(changes: list[Variant], found: dict[str, str]) -> None:
    """Print how many surviving mutants and how many killed mutants each equivalence rule matches."""
    counts = Counter((rule_for(variant.edit()), found.get(variant.name)) for variant in changes)
    for name in (rule.__name__ for rule in RULES):
        noticed = sum(counts[name, verdict] for verdict in NOTICED)
        print(f"{name:16} {counts[name, SURVIVED]:4} survived, {noticed:4} noticed")


def main() -> int:
    """Test the mutants. Return 1 if any is untested or survives without an exemption, or an exemption is outdated."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="*", default=["paxos"], metavar="GROUP|FOLDER/|FILE[.FUNCTION]")
    parser.add_argument("--minutes", type=float, default=MINUTES, help="stop after so many, and count what is left")
    parser.add_argument("--again", action="store_true", help="keep earlier results, except for unexplained survivors")
    parser.add_argument("--rules", action="store_true", help="count the changes that each rule matches (slow)")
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
        left = unsettled(changes, verdicts(), EXEMPT)
        print(f"trying {len(left)} of {len(changes)} changes; the results so far are in {RESULTS.relative_to(ROOT)}")
        tests = {str(TESTS / path) for variant in left for path in TESTS_OF[variant.module.partition("/")[0]]}
        trials = Trials(left, asked.workers, until, lambda variant, verdict: print(variant.name, verdict, file=results))
        if left and pytest.main([*PYTEST, *sorted(tests)], [trials]):
            return 1
    if asked.rules:
        report_rules(changes, verdicts())
    return 0 if report(changes, verdicts(), EXEMPT) else 1


if __name__ == "__main__":
    raise SystemExit(main())
