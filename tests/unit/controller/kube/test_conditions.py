"""The operator replaces its own conditions in a status, and keeps those of other controllers."""

from leaderlease.controller.kube.conditions import Reason, is_same_status, status_patch
from leaderlease.diagnosis.causes import STALLS


def test_every_stall_of_an_owner_is_a_reason() -> None:
    assert set(STALLS) <= set(Reason)


def test_impaired_condition_is_replaced_and_removed_beside_that_of_another_controller() -> None:
    other, stalled, broken = (
        {"type": "Audited", "reason": "Passed"},
        {"type": "Impaired", "reason": "DiskStalled"},
        {"type": "Impaired", "reason": "LinkBroken"},
    )
    old = {"conditions": [stalled, other]}
    assert status_patch({"conditions": [broken]}, old) == {"conditions": [broken, other]}
    assert status_patch({"conditions": []}, old) == {"conditions": [other]}


def test_condition_of_another_controller_is_kept_as_it_is_and_causes_no_write() -> None:
    other = {"type": "Audited", "status": 1, "lastTransitionTime": "yesterday", "severity": "Info"}
    old = {"conditions": [None, {"type": []}, other]}
    assert is_same_status({"conditions": []}, old)
    assert status_patch({"conditions": []}, old) == {"conditions": [other]}


def test_field_of_another_release_is_removed() -> None:
    new = {"holder": {"identity": "a"}, "conditions": []}
    old = {**new, "holder": {"identity": "a", "zone": "b"}, "later": 1}
    assert not is_same_status(new, old)
    assert status_patch(new, old) == {**new, "holder": {"identity": "a", "zone": None}, "later": None}
