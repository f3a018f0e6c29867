"""How a LeaderQuorum reports a recovery, and how the recovery record is stored and found."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.controller.actions import Apply, Merge, PatchStatus, Post
from leaderlease.controller.connections.quorum_view import Learner, MemberView, QuorumView, pod_endpoints
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.kube.specs import QuorumSpec, is_of_another
from leaderlease.controller.quorums.quorum_plan import plan_quorum
from leaderlease.controller.quorums.record import GiveUpVerdict, Record
from leaderlease.controller.quorums.record_object import ANNOTATION_RECORD, plan_store, predecessor_among, read_record
from leaderlease.controller.quorums.recovery import Plan
from leaderlease.errors import LeaderLeaseError
from support.observations import NOW

UID = "5f0c1c2e-0c1a-4b0e-9d5e-3f6b1d7a9c11"
NAMES = ("node-0", "node-1", "node-2")
WORKS = QuorumView(
    is_known=True,
    cluster=UID,
    epoch=1,
    healthy=3,
    total=3,
    is_available=True,
    members=tuple(MemberView(name, name, "Healthy") for name in NAMES),
)


def report(view: QuorumView, recovery: Plan | None = None, old: Json | None = None) -> tuple[Json, list[str]]:
    """Return the next status, and the reasons of its Events."""
    metadata = {"name": "default", "uid": "uid", "resourceVersion": "1"}
    body = {"kind": "LeaderQuorum", "metadata": metadata, "status": old or {}}
    *events, patch = plan_quorum(body, QuorumSpec(), view, NOW, recovery=recovery)
    assert isinstance(patch, PatchStatus)
    return patch.status, [one.body["reason"] for one in events if isinstance(one, Post)]


def test_status_reports_lost_disks_when_two_of_three_nodes_return_as_learners() -> None:
    members = (WORKS.members[0], *(replace(one, health="Unreachable") for one in WORKS.members[1:]))
    learners = tuple(Learner(name, "new", 0) for name in NAMES[1:])
    status, _ = report(replace(WORKS, healthy=1, is_available=False, members=members, learners=learners))
    assert find(status, "Available")["reason"] == "DisksLost"
    assert f"give-up={UID} " in find(status, "Available")["message"]
    assert "replacing" not in str(status).lower()


def test_recovery_message_is_shown_only_while_quorum_is_unavailable() -> None:
    plan = Plan(record=Record(), reason="NewEra", message="era 1 begins")
    assert find(report(QuorumView(), plan)[0], "Available")["message"] == "era 1 begins"
    assert find(report(WORKS, plan)[0], "Available")["status"] == "True"


def test_rejected_recovery_request_is_reported_until_its_annotation_is_removed() -> None:
    refused, _ = report(WORKS, Plan(record=Record(), verdict=GiveUpVerdict(UID, "it works"), command="the command"))
    assert "it works" in find(refused, "GiveUpRefused")["message"]
    assert find(report(QuorumView(), None, refused)[0], "GiveUpRefused")
    assert not find(report(WORKS, Plan(record=Record()), refused)[0], "GiveUpRefused")


def test_status_shows_the_command_that_unblocks_permanent_locks_after_recovery() -> None:
    waiting, events = report(replace(WORKS, era=2, locks_wait=True))
    command = "kubectl annotate --overwrite leaderquorum default leaderlease.dev/locks-ended=2"
    assert (find(waiting, "LocksWaiting")["message"].endswith(command), events) == (True, ["LocksWaiting"])
    assert not find(report(replace(WORKS, era=2), old=waiting)[0], "LocksWaiting")


def test_no_member_replacement_events_are_emitted_after_quorum_recovery() -> None:
    members = tuple(MemberView(name, "new", "Healthy") for name in NAMES[:1])
    assert report(replace(WORKS, cluster="next", era=1, total=1, members=members), old=report(WORKS)[0])[1] == []


def stored(record: Record, quorum: str = "default", nodes: str = "system/node") -> Json:
    """Return the LeaderQuorum that stores the recovery record ``record`` in an annotation."""
    names: dict[str, Any] = {"origin": UID, "quorum": quorum, "nodes": nodes}
    empty = plan_store(None, record, **names)
    assert isinstance(empty, Apply)
    body = {**empty.body, "metadata": {**empty.body["metadata"], "resourceVersion": "1"}}
    assert read_record(body) is None
    write = plan_store(body, record, **names)
    assert isinstance(write, Merge)
    body["metadata"]["annotations"] |= write.body["metadata"]["annotations"]
    return body


def test_stored_recovery_record_is_not_mistaken_for_a_managed_quorum() -> None:
    body = stored(Record(era=2, restart=(("node-0", "uid"),)))
    assert read_record(body) == Record(era=2, restart=(("node-0", "uid"),))
    assert is_of_another(body, "system")


def test_recovery_record_is_written_only_over_the_version_that_was_read() -> None:
    """Two operator replicas can write concurrently while the quorum has no majority."""
    names: dict[str, Any] = {"origin": UID, "quorum": "default", "nodes": "system/node"}
    found = stored(Record(era=1))
    write = plan_store(found, Record(era=2), **names)
    assert isinstance(write, Merge)
    assert write.body["metadata"]["resourceVersion"] == found["metadata"]["resourceVersion"]
    creation = plan_store(None, Record(era=2), **names)
    assert isinstance(creation, Apply)
    assert read_record(creation.body) is None, "a creation cannot name a version, so it must not carry the record"


@pytest.mark.parametrize("text", ["{", "[]", '{"era": "two"}'])
def test_corrupt_recovery_record_raises_error(text: str) -> None:
    body = stored(Record())
    body["metadata"]["annotations"][ANNOTATION_RECORD] = text
    with pytest.raises(LeaderLeaseError, match="Restore the annotation"):
        read_record(body)


def test_new_helm_release_inherits_the_latest_recovery_record_of_its_quorum() -> None:
    others = [stored(Record(highest=9), quorum="second", nodes="a/b"), stored(Record(), nodes="never/ran")]
    bodies = [*others, stored(Record(highest=8)), *(stored(Record(highest=n), nodes=f"old/{n}") for n in (2, 1))]
    assert predecessor_among(bodies, "default", "system/node") == Record(highest=2)
    assert predecessor_among(others, "default", "system/node") is None


def test_pod_endpoints_use_per_pod_dns_names_when_available() -> None:
    assert pod_endpoints(["node-0.node.svc:7400", "all.svc:7400"], "node", ["node-4"]) == ("node-4.node.svc:7400",)
    assert pod_endpoints(["10.0.0.1:7400"], "node", ["node-0"]) == ("10.0.0.1:7400",)
