"""Which cause ``explain`` reports for the pods and the LeaderLease of a set."""

import pytest
from msgspec.structs import replace

from leaderlease.diagnosis.candidates import OWNERS_MAX
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.explanation import Leader
from leaderlease.diagnosis.facts import LeaseFacts, PodFacts, SidecarReport
from leaderlease.diagnosis.sets import Parts
from leaderlease.diagnosis.sidecars import parse_report
from leaderlease.wire.session import Applicant, Spec
from unit.diagnosis.test_explain import HELD, VACANT, explained, pod

SHARDS = LeaseFacts(spec=Spec(3_000, source="kubernetes", shards=4))
KEYS = LeaseFacts(spec=Spec(3_000, source="kubernetes", keys=True))
AS_SHARDS = {"billing": "shards"}
AS_LOCKS = {"billing": "locks"}
NOBODY = Parts({}, seats=0)
OWNED = Parts({Leader("web-0", "uid-web-0"): 4}, seats=1)
UNHEALTHY = parse_report(b'{"count": 4, "reason": "status 500", "cause": "HealthCheckFailing"}', is_shards=True)


@pytest.mark.parametrize(
    ("lease", "candidate", "reason", "words"),
    [
        (SHARDS, pod(), "SetMismatch", "leaderlease.dev/shards"),
        (SHARDS, pod(sets=AS_LOCKS), "SetMismatch", "leaderlease.dev/locks"),
        (SHARDS, pod(sets=AS_SHARDS, is_selected=False), "NotAdmitted", "podSelector"),
        (SHARDS, pod(sets=AS_SHARDS, report=UNHEALTHY), "HealthCheckFailing", "status 500"),
        (SHARDS, pod(sidecar="direct"), "Unknown", "web-0"),
        (KEYS, pod(), "SetMismatch", "leaderlease.dev/locks"),
        (KEYS, pod(sets=AS_LOCKS), "Healthy", "0 keys"),
        (KEYS, pod(sidecar="direct"), "Healthy", "0 keys"),
        (VACANT, pod(sets=AS_SHARDS), "SetMismatch", "single lease"),
    ],
)
def test_only_pod_decides_the_reason(lease: LeaseFacts, candidate: PodFacts, reason: str, words: str) -> None:
    found = explained(candidate, lease=lease, parts=NOBODY)
    assert (found.reason, words in found.message) == (reason, True), found


@pytest.mark.parametrize("lease", [SHARDS, KEYS])
def test_working_set_is_healthy_and_names_a_pod_that_cannot_take_part(lease: LeaseFacts) -> None:
    found = explained(pod(), pod("web-1"), lease=lease, parts=OWNED)
    assert (found.reason, "web-1" in found.message) == ("Healthy", True)


@pytest.mark.parametrize(
    ("is_idle", "parts", "reason"),
    [(True, NOBODY, "NotAdmitted"), (False, NOBODY, "Healthy"), (True, OWNED, "Healthy")],
)
def test_refused_caller_of_keys_is_the_reason_only_if_no_other_gets_any(
    is_idle: bool, parts: Parts, reason: str
) -> None:
    refused = Applicant("web-0", refusal="it is not admitted", cause="NotAdmitted")
    keys = LeaseFacts(spec=Spec(3_000, keys=True, identities=("web-1",)), is_idle=is_idle)
    found = explained(lease=keys, parts=parts, applicants=(refused,))
    assert found.reason == reason


def test_leader_from_before_the_set_stays_in_sight() -> None:
    """It has arrived while the set was being declared, or an earlier release has declared the set."""
    found = explained(lease=LeaseFacts(spec=SHARDS.spec, holder=Leader("former", ""), term=1), parts=NOBODY)
    assert (found.reason, "former" in found.message, "0 of 4" in found.message) == ("Held", True, True), found


def test_other_count_of_the_leaderlease_comes_before_the_pause_that_it_cannot_end() -> None:
    paused = LeaseFacts(spec=Spec(3_000, mode="Paused", shards=4))
    assert explained(lease=paused, parts=OWNED, wanted=Spec(3_000, shards=8)).reason == "SetMismatch"
    assert "shards: 4" in explained(lease=paused, parts=OWNED, has_resource=False).advice


def test_advice_for_another_count_begins_with_stopping_the_owners() -> None:
    assert explained(lease=SHARDS, parts=OWNED, wanted=Spec(3_000, shards=8)).advice.startswith("Stop all")


@pytest.mark.parametrize(("sets", "field"), [(AS_LOCKS, "spec.keys"), (AS_SHARDS, "spec.shards")])
def test_advice_names_the_field_that_the_leaderlease_may_lack(sets: dict[str, str], field: str) -> None:
    assert field in explained(pod(sets=sets), lease=VACANT).advice


def test_finding_of_the_operator_is_used_if_the_sidecars_cannot_be_asked() -> None:
    direct = explained(pod(sets=AS_SHARDS, report=UNHEALTHY), lease=SHARDS, parts=NOBODY)
    copied = explained(pod(sets=AS_SHARDS), lease=SHARDS, parts=NOBODY, reported=Cause(direct.reason, direct.message))
    assert (copied.reason, copied.message) == ("HealthCheckFailing", direct.message)


def test_shards_in_their_lock_delay_are_not_being_granted() -> None:
    assert explained(lease=SHARDS, parts=Parts({}, seats=1, delayed=4)).reason == "LockDelay"


def test_refusal_of_new_keys_leads_to_a_compaction() -> None:
    refused = Applicant("alice", refusal="no room", cause="NotAdmitted", field="keys")
    assert "quorum compact" in explained(lease=KEYS, parts=NOBODY, applicants=(refused,)).command


def test_refusal_of_a_new_job_leads_to_another_declaration_because_a_compaction_keeps_records() -> None:
    refused = (Applicant("alice", refusal="no room", cause="NotAdmitted", field="jobs"),)
    of_set = explained(lease=KEYS, parts=NOBODY, applicants=refused)
    undeclared = explained(lease=LeaseFacts(spec=None, is_automatic=True), applicants=refused)
    assert (of_set.command, "another set" in of_set.advice) == ("", True)
    assert (undeclared.reason, "Declare this lease" in undeclared.advice) == ("NotAdmitted", True)


def test_of_very_many_holders_all_are_counted_and_some_are_listed() -> None:
    found = explained(lease=KEYS, parts=Parts({Leader(f"job-{number}"): 1 for number in range(1_000)}))
    assert ("1000 keys" in found.message, len(found.candidates)) == (True, OWNERS_MAX)


def test_key_is_not_called_free_without_the_nodes() -> None:
    assert explained(name="shop/billing/a", lease=replace(KEYS, is_copy=True)).reason == "Unknown"


def test_command_for_a_part_names_the_leaderlease_of_its_set() -> None:
    paused = LeaseFacts(spec=replace(KEYS.spec, mode="Paused"))
    assert "leaderlease billing " in explained(name="shop/billing/a", lease=paused).command


def test_advice_for_a_pod_that_asks_for_a_set_spares_the_leader_of_a_single_lease() -> None:
    advice = explained(pod(), pod("web-1", sets=AS_SHARDS), lease=HELD).advice
    assert advice.startswith("In the annotations of the pod template, remove billing")


def test_key_lists_only_the_sidecars_that_have_asked_for_it() -> None:
    pods = (pod(f"web-{number}", sets=AS_LOCKS, report=SidecarReport()) for number in range(4))
    held = replace(KEYS, holder=Leader("web-0", "uid-web-0"), term=1)
    found = explained(*pods, name="shop/billing/a", lease=held, applicants=(Applicant("web-2", "uid-web-2"),))
    assert [(one.name, one.reason) for one in found.candidates] == [("web-0", "Held"), ("web-2", "Waiting")]


def test_no_set_is_advised_while_the_use_of_its_name_is_unknown() -> None:
    found = explained(name="shop/other/a", lease=LeaseFacts(spec=None), has_resource=None, is_kubectl=False)
    assert found.command == "leaderlease why shop/other"
