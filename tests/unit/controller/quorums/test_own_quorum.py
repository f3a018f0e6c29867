"""Tests for how the operator creates and updates the LeaderQuorum of its own installation."""

import errno
import os
from pathlib import Path

import pytest

from leaderlease.controller.actions import Apply
from leaderlease.controller.kube.resource import LABEL_OPERATOR, Json
from leaderlease.controller.kube.specs import is_of_another
from leaderlease.controller.quorums.own_quorum import ANNOTATION_REPLICAS, plan_own_quorum, read_own_quorum
from leaderlease.errors import ConfigError
from support.refusals import raises

WANTED: Json = {
    "apiVersion": "leaderlease.dev/v1alpha1",
    "kind": "LeaderQuorum",
    "metadata": {"name": "default", "ownerReferences": [{"kind": "ClusterRole", "name": "leaderlease-operator"}]},
    "spec": {"replicas": 3, "endpoints": ["a:7400", "b:7400", "c:7400"]},
}


def test_missing_quorum_is_created_with_owner_reference() -> None:
    """The operator adds the owner's UID, which is assigned by the API server."""
    [action] = plan_own_quorum(WANTED, None, "u-1")
    assert isinstance(action, Apply)
    assert action.body["spec"] == WANTED["spec"]
    assert action.body["metadata"]["ownerReferences"] == [
        {"kind": "ClusterRole", "name": "leaderlease-operator", "uid": "u-1"}
    ]


def test_up_to_date_quorum_is_not_rewritten() -> None:
    """The comparison ignores the status and server-side defaults."""
    found = {**WANTED, "spec": {**WANTED["spec"], "clusterUID": "x"}, "status": {"healthy": 3}}
    assert plan_own_quorum(WANTED, found, "") == []


def test_quorum_with_different_spec_is_reapplied() -> None:
    """The installation is the source of truth for its LeaderQuorum."""
    found = {**WANTED, "spec": {**WANTED["spec"], "replicas": 5}}
    assert len(plan_own_quorum(WANTED, found, "u-1")) == 1


@pytest.mark.parametrize(("uids", "writes"), [((), 1), (("stale",), 1), (("u-1",), 0), (("other", "u-1"), 0)])
def test_quorum_with_missing_or_stale_owner_is_adopted(uids: tuple[str, ...], writes: int) -> None:
    owners = [{**WANTED["metadata"]["ownerReferences"][0], "uid": uid} for uid in uids]
    found = {**WANTED, "metadata": {"name": "default", "resourceVersion": "1", "ownerReferences": owners}}
    assert len(plan_own_quorum(WANTED, found, "u-1")) == writes


def test_quorum_keeps_owner_reference_when_owner_cannot_be_read() -> None:
    owner = {**WANTED["metadata"]["ownerReferences"][0], "uid": "u-1"}
    metadata = {"name": "default", "resourceVersion": "1", "ownerReferences": [owner, {"kind": "Other", "name": "x"}]}
    wanted = {**WANTED, "metadata": {**WANTED["metadata"], "labels": {"a": "b"}}}
    [action] = plan_own_quorum(wanted, {**WANTED, "metadata": metadata}, "")
    assert isinstance(action, Apply)
    assert action.body["metadata"]["ownerReferences"] == [owner]


def test_manual_scaling_is_preserved_until_the_configured_quorum_size_changes() -> None:
    """Other changes are applied with the current size, using the resource version as a precondition."""

    def quorum(installed: int, replicas: int, **metadata: object) -> Json:
        metadata = {"name": "default", "annotations": {ANNOTATION_REPLICAS: str(installed)}, **metadata}
        return {**WANTED, "metadata": metadata, "spec": {**WANTED["spec"], "replicas": replicas}}

    scaled = quorum(3, 5, resourceVersion="8")
    assert plan_own_quorum(quorum(3, 3), scaled, "") == []
    for wanted, expected in (
        (quorum(3, 3, labels={"a": "b"}), (5, "8")),
        (quorum(7, 7), (7, None)),
        (quorum(5, 5), (5, None)),
    ):
        [action] = plan_own_quorum(wanted, scaled, "")
        assert isinstance(action, Apply)
        assert (action.body["spec"]["replicas"], action.body["metadata"].get("resourceVersion")) == expected


def test_quorum_of_another_installation_is_recognized_by_its_label() -> None:
    """Two operators would overwrite each other's status. Any operator may manage an unlabelled LeaderQuorum."""
    labelled = {"metadata": {"name": "second", "labels": {LABEL_OPERATOR: "second"}}}
    assert is_of_another(labelled, "leaderlease-system")
    assert not is_of_another(labelled, "second")
    assert not is_of_another(WANTED, "leaderlease-system")
    assert not is_of_another(None, "leaderlease-system")


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("kind: Service", "LeaderQuorum"),
        ("[", "YAML"),
        ("[\n" * 5_000, "YAML"),
        ("2020-99-99", "LeaderQuorum"),
        ("apiVersion: leaderlease.dev/v1alpha1\nkind: LeaderQuorum\nmetadata: {}\nspec: {}", "spec"),
        (None, os.strerror(errno.ENOENT)),
    ],
)
def test_invalid_or_missing_quorum_file_is_rejected(text: str | None, what: str, tmp_path: Path) -> None:
    """The error names the flag, the file and the problem."""
    path = tmp_path / "quorum.yaml"
    if text is not None:
        path.write_text(text)
    with raises(ConfigError, f"--own-quorum {path}", what):
        read_own_quorum(path)
