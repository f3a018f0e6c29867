"""The directed mutants fit the code, the tests and the protocol. Only ``make mutants`` shows that they are killed."""

import re
from pathlib import Path

import pytest

from simulation.mutants.mutant import Mutant
from simulation.mutants.run import affected_by, select
from simulation.mutants.subjects import MUTANTS

ROOT = Path(__file__).parents[3]
SOURCE = ROOT / "operator" / "leaderlease"
PROTOCOL = (ROOT / "docs" / "internals" / "protocol.md").read_text()
RULES = set(re.findall(r"^(?:#+ |(?:\| )?\*\*)([A-Z]\d+)\b", PROTOCOL, re.MULTILINE))
HOLES = set(re.findall(r"^\| (H\d+) \|", PROTOCOL, re.MULTILINE))
ONLY_FOR_AVAILABILITY = {"S12", "L18", "L19", "P5", "P6", "P10", "P11", "P14", "P15"}
"""The rules that protect neither exclusivity, terms nor stored data, and have no mutant."""
CITED = {number for mutant in MUTANTS for number in mutant.rule.split()}


def _names(code: str) -> set[str]:
    return set(re.findall(r"(?<![\w.])[a-zA-Z_]\w*", code)) - {"True", "False", "pass"}


def test_every_mutant_applies_and_names_existing_tests() -> None:
    stale = {}
    for mutant in MUTANTS:
        try:
            assert mutant.node_ids(), mutant.name
            mutant.located(SOURCE)
            # Compiling a file is slow, and only a name that the mutant adds can become outdated unnoticed.
            if _names(mutant.new) - _names(mutant.old):
                mutant.applied(SOURCE)
        except ValueError as error:
            stale[mutant.name] = str(error)
    assert stale == {}
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)


def test_every_mutant_names_only_tests_that_ci_runs() -> None:
    assert {mutant.name: slow for mutant in MUTANTS if (slow := mutant.slow_tests())} == {}


def test_test_is_slow_by_its_own_mark_or_by_that_of_its_file() -> None:
    slow = (
        "test_no_interference_gives_two_holders_in_many_more_examples",
        "test_wall_clock_jumps_do_not_affect_leases",
    )
    quick = "test_every_mutant_names_only_tests_that_ci_runs"
    assert Mutant("late", "R1", "f", "a", "b", (quick, *slow)).slow_tests() == list(slow)


def test_every_rule_that_protects_exclusivity_terms_or_stored_data_has_a_mutant() -> None:
    assert RULES - CITED == ONLY_FOR_AVAILABILITY


def test_mutants_cite_only_rules_and_holes_of_the_protocol() -> None:
    assert not CITED - RULES - HOLES


def test_mutant_that_names_an_unknown_test_is_rejected() -> None:
    with pytest.raises(ValueError, match="test_renamed"):
        Mutant("stale", "R1", "f", "a", "b", ("test_renamed[case]",)).node_ids()


def test_sample_of_the_mutants_depends_only_on_its_seed() -> None:
    first, again, other = (select(["--sample", "20", "--seed", seed]) for seed in "112")
    assert len(first) == len(other) == 20
    assert first == again != other


def test_mutant_is_affected_by_a_change_of_its_source_file_or_of_its_tests() -> None:
    test = "test_every_mutant_names_only_tests_that_ci_runs"
    mutant = Mutant("changed", "R1", "Acceptor.renew", "def renew", "def other", (test,))
    assert affected_by({SOURCE / "paxos" / "acceptor.py"}, [mutant]) == [mutant]
    assert affected_by({Path(__file__)}, [mutant]) == [mutant]
    assert affected_by({SOURCE / "paxos" / "proposer.py"}, [mutant]) == []


def test_run_that_selects_no_mutant_fails(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        select(["NoSuchFunction"])
    assert "NoSuchFunction" in capsys.readouterr().err
