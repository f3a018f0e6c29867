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
from mutants.changes import SOURCE, Change, Variant, rewords, stays_false, variants  # noqa: E402
from mutants.equivalent import EQUIVALENT  # noqa: E402
from mutants.trials import ENDLESS, FAILED, SURVIVED, Trials  # noqa: E402


def _each(prefix: str, names: str) -> list[str]:
    return [prefix + name for name in names.split()]


GROUPS = {
    "paxos": [f"paxos/{path.stem}" for path in sorted(SOURCE.glob("paxos/[a-z]*.py"))],
    # What decides who holds a lease, between the clients and paxos/.
    "sessions": [
        *_each("node/engine/lease/", "turn holding queue standby machine state preference"),
        *_each("node/engine/", "renewals releases released leases expiry client_session"),
        *_each("client/", "keepalive tenures resumes campaign clock"),
        *_each(
            "client/core.",
            "open close tick due_ms campaign abandon release speaks_for give_up _granted _refused",
        ),
        *_each("client/core.", "receive _kept_alive _vouched_for _kept _extend _carry_out _ask _leave"),
        *_each("client/core.", "_begin count _greeted"),
        *_each("client/exchange.", "_release_at_node _release_once ask drop _send _replied"),
        *_each("node/engine/", "reads transfers prepared"),
        *_each("node/engine/sessions.", "_on_keepalive _hear _admit _enter admit_again _is_held_by _on_cancel"),
        *_each("node/engine/sessions.", "_on_release _on_revoke _verify _refusal"),
    ],
    # The rest of a node's decisions.
    "node": [
        *_each("node/engine/", "driver declarations membership learner member_changes preferences"),
        *_each("node/engine/", "compaction catchup read_repair readiness views"),
    ],
    # What tells an application that it leads, and when its work must end. Never add a function that sends signals, or
    # a test that starts a guard: changed code could hit any process.
    "holders": [
        *_each("client/", "lease alarms"),
        *_each("sidecar/", "candidate releases lease/machine identity view file successor"),
        *_each("run/", "deadlines status_file"),
        *_each("run/wrapper.", "kill_margin_ms _post_s _campaigns _elected _under _start _post _tell _write_deadline"),
        *_each("run/wrapper.", "_end_what_is_overdue _times _grace_ms _hold _release _exit_code _signalled _heard"),
    ],
}
TESTS_OF = {
    "paxos": ["rules", "paxos", "node"],
    "node": ["rules", "node", "client/test_declarations.py"],
    "client": [
        "rules/test_r6.py",
        *(f"client/test_{name}.py" for name in _each("", "core core_nonces core_steps vouched ends clocks")),
        *_each("client/test_", "alarms.py lease.py"),
    ],
    "sidecar": _each("sidecar/test_", "candidate.py candidate_times.py identity.py told.py parts.py"),
    "run": _each("sidecar/test_", "deadlines.py wrapper_times.py"),
}
LEFT_OUT = [
    *_each("rules/test_", "table one_process"),
    "paxos/test_machine",
    *_each("node/test_", "asyncio_ports auth bootstrap crowds disk era hellos leaving node peers server web"),
]
"""Tests that are slow or random, or run in real time and could fail because the machine is busy."""
PYTEST = [
    *("-qq", "-s", "-m", "fast", "-o", "timeout=0", "-p", "no:cacheprovider", "-p", "no:cov"),
    *(f"--ignore={TESTS / name}.py" for name in LEFT_OUT),
]
KNOWN = {Change(place, old, new) for _, entries in EQUIVALENT for place, old, *news in entries for new in news}
COLUMNS = ("changes", "noticed", "wording", "false", "listed", "survived", "untried")


def selected(names: list[str]) -> list[Variant]:
    """Return the changes of these groups, files and functions; a file without a folder is in ``paxos/``."""
    functions: dict[str, set[str]] = defaultdict(set)
    for part in (part for name in names for part in GROUPS.get(name, [name])):
        path, _, function = part.partition(".")
        functions[path if "/" in path else f"paxos/{path}"].add(function)
    found = []
    for module, wanted in functions.items():
        if module.partition("/")[0] not in TESTS_OF or not (SOURCE / f"{module}.py").is_file():
            raise SystemExit(f"{module}: must be a file in {', '.join(TESTS_OF)}, or one of {', '.join(GROUPS)}")
        named = [(variant.place.rpartition(".")[2], variant) for variant in variants(module)]
        if missing := wanted - {"", *(name for name, _ in named)}:
            raise SystemExit(f"{module}: no function to change is called {', '.join(sorted(missing))}")
        found += [variant for name, variant in named if wanted & {"", name}]
    return found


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
    changes = selected(asked.files)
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
