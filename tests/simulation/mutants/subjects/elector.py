"""Mutants of ``Elector``, which must not hand over its lease while a job runs."""

from simulation.mutants.mutant import Mutant

MUTANTS = (
    Mutant("an Elector releases under a running job", "H23", "ElectorCampaign._hand_over",
           "await self._await_jobs()", "pass",
           ("test_h23_step_down_skips_new_calls_and_waits_for_the_running_one",
            "test_h23_close_waits_for_the_running_call")),
    Mutant("an Elector releases before the time that check has allowed", "H23", "ElectorCampaign._hand_over",
           "await grant.wait_for_work()", "True",
           ("test_h23_release_waits_for_the_time_that_check_has_allowed",)),
    Mutant("an Elector waits for any checked time at the exit", "H23", "ElectorCampaign._begin_to_close",
           "mirror.grant.allowance.interrupt(interruption)", "pass",
           ("test_exit_counts_the_wait_of_a_block_against_that_of_an_elector",)),
    Mutant("an Elector admits a call that registered after the handover", "H23", "ElectorCampaign.admit",
           "yield is_nested or self.is_leader", "yield True",
           ("test_h23_call_that_began_just_as_the_handover_did_is_skipped",)),
    Mutant("an Elector runs a nested call after a loss", "H23", "ElectorCampaign.admit",
           "self.lease.check()", "pass",
           ("test_h23_after_a_loss_nested_calls_raise_and_no_campaign_begins_under_the_job",)),
)  # fmt: skip
