"""Mutants of the shards in a sidecar, and of the balancer that it shares with the SDK."""

from simulation.mutants.mutant import Mutant

MUTANTS = (
    Mutant("the shards in leader.json do not count as published", "P7 H23", "LeaderFile.write",
           "claims |= owned", "pass",
           ("test_p7_shard_is_not_released_while_the_file_shows_it",)),
    Mutant("proof releases a shard that the file still shows", "P7 H23", "ShardSets.is_in_file",
           "self._outlet.is_in_file(view)", "False",
           ("test_p7_file_that_can_be_neither_written_nor_removed_keeps_the_shard",)),
    Mutant("the release of a shard does not wait for leader.json", "P7 H23", "ShardSets.leave_file",
           "await self._outlet.leave_file(view)", "pass",
           ("test_p7_exit_does_not_release_shards_while_the_file_shows_them",)),
    Mutant("a sidecar releases a drained shard at once", "P7 P16 H23", "ShardOwner.drain",
           'step_down("", DRAINED)', "handle(events.ExitStarted(True))",
           ("test_p7_drained_shard_is_released_only_after_its_last_published_deadline",)),
    Mutant("a late release ends a later term of a shard", "P16", "ShardOwner.release",
           "shard.release(number=term)", "shard.release()",
           ("test_p16_late_release_does_not_end_a_later_term",)),
    Mutant("a short grant of a shard stays in leader.json", "P7 H23", "ShardSets.publish",
           "self._rewrite_at_ms = 0.0", "pass",
           ("test_p7_grant_that_ends_within_one_batch_also_leaves_the_file_first",)),
    Mutant("an owner continues with another count", "P12", "Balancer._read_declaration",
           "self.count in (0, spec.shards)", "True",
           ("test_p12_another_count_drains_everything_and_raises",)),
)  # fmt: skip
