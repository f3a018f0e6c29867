"""The directed mutants. Each removes something that protects exclusivity, terms or stored data."""

from simulation.mutants.subjects import (
    applications,
    ballots,
    disks,
    endpoint,
    holding,
    members,
    recovery,
    sidecar_shards,
)

MUTANTS = tuple(
    mutant
    for subject in (ballots, holding, applications, disks, members, recovery, endpoint, sidecar_shards)
    for mutant in subject.MUTANTS
)
