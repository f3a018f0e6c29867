"""The rules for Secrets that Helm and the CronJob share. tests/kubernetes/chart/test_renewal.py runs them with Helm."""

import datetime

import pytest

from leaderlease.controller.kube.resource import MANAGER, Json
from leaderlease.controller.pki.helm_release import ANNOTATION_CHANGED, plan_disown, plan_keep, plan_write

NOW = datetime.datetime.fromtimestamp(1_000, datetime.UTC)
END = "leaderlease.dev/ends-at"


def secret(certificate: str, changed_at: str | None, **annotations: str) -> Json:
    """Return a Secret."""
    annotations |= {END: certificate} | ({} if changed_at is None else {ANNOTATION_CHANGED: changed_at})
    metadata = {"name": "ca", "namespace": "x", "resourceVersion": "7", "annotations": annotations}
    return {"metadata": metadata, "data": {"tls.crt": certificate}}


@pytest.mark.parametrize("changed_at", ["4", "5", None, "soon"])
def test_stale_secret_update_does_not_overwrite_a_newer_certificate(changed_at: str | None) -> None:
    data, annotations = plan_keep(secret("new", "5", team="a"), secret("old", changed_at, team="b"))
    assert data["value"] == {"tls.crt": "new"}
    assert annotations["value"] == {"team": "b", END: "new", ANNOTATION_CHANGED: "5"}


def test_secret_update_is_allowed_if_it_has_newer_data_or_changes_only_metadata() -> None:
    assert plan_keep(secret("old", "5"), secret("new", "6")) == []
    assert plan_keep(secret("old", "5"), secret("old", "5", team="b")) == []


@pytest.mark.parametrize(("before", "after"), [(None, "1000"), ("5", "1000"), ("2000", "2001")])
def test_writing_a_secret_always_advances_its_timestamp_annotation(before: str | None, after: str) -> None:
    metadata = plan_write("shop", secret("new", None), secret("old", before), NOW)["metadata"]
    assert (metadata["annotations"][ANNOTATION_CHANGED], metadata["resourceVersion"]) == (after, "7")


@pytest.mark.parametrize("managers", [["helm", MANAGER], [MANAGER]])
def test_operator_gives_up_ownership_of_the_secret_data_in_managed_fields(managers: list[str]) -> None:
    owners = [{"manager": one, "fieldsV1": {"f:data": {}}} for one in managers]
    patch = plan_disown({"metadata": {"resourceVersion": "7", "managedFields": owners}})
    assert patch is not None
    [kept] = patch["metadata"]["managedFields"]
    assert (kept["manager"], "f:data" in kept["fieldsV1"]) == (managers[0], managers[0] == "helm")
    assert plan_disown(patch) is None
