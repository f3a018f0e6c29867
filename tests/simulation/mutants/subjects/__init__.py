"""The directed mutants. Each removes something that protects exclusivity, terms or stored data."""

from simulation.mutants.subjects import (
    applications,
    ballots,
    callers,
    disks,
    dropped_calls,
    due_ticks,
    elector,
    endpoint,
    holding,
    jobs,
    late_releases,
    locks,
    members,
    outcomes,
    recovery,
    sets_at_nodes,
    sidecar_jobs,
    sidecar_shards,
    slow_networks,
    write_gate,
)

MUTANTS = tuple(
    mutant
    for subject in (
        ballots,
        holding,
        late_releases,
        outcomes,
        applications,
        elector,
        locks,
        disks,
        members,
        recovery,
        endpoint,
        sets_at_nodes,
        sidecar_shards,
        write_gate,
        jobs,
        due_ticks,
        dropped_calls,
        sidecar_jobs,
        callers,
        slow_networks,
    )
    for mutant in subject.MUTANTS
)
