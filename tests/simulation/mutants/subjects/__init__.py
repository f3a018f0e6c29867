"""The directed mutants. Each removes something that protects exclusivity, terms or stored data."""

from simulation.mutants.subjects import applications, ballots, disks, endpoint, holding, members, recovery

MUTANTS = tuple(
    mutant
    for subject in (ballots, holding, applications, disks, members, recovery, endpoint)
    for mutant in subject.MUTANTS
)
