"""CI runs a sample of the mutants, and the same tree must have the same sample."""

from simulation.mutants.run import select


def test_sample_of_the_mutants_depends_only_on_its_seed() -> None:
    first, again, other = (select(["--sample", "20", "--seed", seed]) for seed in "112")
    assert len(first) == len(other) == 20
    assert first == again != other
