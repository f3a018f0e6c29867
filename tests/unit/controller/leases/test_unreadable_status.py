"""No status of a LeaderLease stops one of its readers, whether another release or a person wrote it."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import fields, replace

from leaderlease.cli.plugin.kubectl import Forbidden
from leaderlease.cli.plugin.quorums import LEASES
from leaderlease.cli.plugin.why import explain_in_cluster
from leaderlease.controller.actions import PatchStatus
from leaderlease.controller.connections.quorum_view import QuorumView
from leaderlease.controller.injection.obstacles import Found, obstacle
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.conditions import is_same_status, status_patch
from leaderlease.controller.kube.endpoint_names import SealReason
from leaderlease.controller.kube.lease_status import lease_status
from leaderlease.controller.kube.resource import LEADER_LEASE, LEASE
from leaderlease.controller.leases.handover import successor
from leaderlease.controller.leases.observed import Observed, Ownership
from leaderlease.controller.seals.values import Verdict
from support.observations import AT_MS, done, ended, held, observed, of, plan, pod, status
from support.statuses import Place, check_shape, edits, schema_of

SCHEMA = schema_of("leaderleases")
HELD = done(observed(held("billing-0", 2, *ended(name="billing-1").terms), pods=(pod(), pod("billing-1"))))
SEALED = done(observed(ended(), {"replaces": "shop/lock"}, seal=Verdict(SealReason.POLICY_MISSING, "install it")))
SHARDS = done(observed(spec={"shards": 4}, ownership=Ownership({"billing-0": 3})))
WORLDS = {
    "held": HELD,
    "quorum unreachable": replace(HELD, quorum=QuorumView(), is_history_known=False),
    "seal not checked yet": replace(SEALED, seal=None),
    "shards not listed yet": replace(SHARDS, ownership=None),
}
FIELDS = fields(HELD.status)
each_world = pytest.mark.parametrize("world", WORLDS)


def edited(world: str) -> Iterator[tuple[Place, Observed]]:
    seen = WORLDS[world]
    for place, stored in edits(seen.body["status"]):
        yield place, replace(seen, body={**seen.body, "status": stored})


@each_world
def test_operator_repairs_the_status_with_one_write_and_keeps_the_term(world: str) -> None:
    term = WORLDS[world].status.term
    for place, seen in edited(world):
        for patch in of(PatchStatus, plan(seen)):
            check_shape(patch.status, SCHEMA)
            assert not is_same_status(patch.status, seen.body["status"])
            assert status_patch(patch.status, seen.body["status"])
        after = done(seen)
        assert of(PatchStatus, plan(after)) == [], place
        assert after.status.term == term or place in ((), ("term",)), place
        successor(pod(), seen.pods, "billing", seen.terms, AT_MS / 1_000)


@each_world
def test_edit_of_one_field_changes_no_other(world: str) -> None:
    before = WORLDS[world].status
    for place, seen in edited(world):
        changed = [one.encode_name for one in FIELDS if getattr(seen.status, one.name) != getattr(before, one.name)]
        assert not place or changed in ([], [place[0]]), place


@each_world
def test_cache_keeps_the_spec_and_the_webhook_answers(world: str) -> None:
    cache = Cache(Mock(), Mock())
    for version, (_, seen) in enumerate(edited(world), 1):
        cache.put(LEADER_LEASE, {**seen.body, "metadata": {**seen.body["metadata"], "resourceVersion": str(version)}})
        entry = cache.lease(("shop", "billing"))
        assert (entry.spec, entry.error, entry.status) == (seen.spec, "", lease_status(seen.body))
        obstacle(Found(name=seen.name, serves="shop/lock", body=seen.body, lease=None), allowed=())


@each_world
async def test_plugin_explains_the_lease(world: str) -> None:
    async def read(*words: str) -> Any:
        return {"items": [seen.body] if LEASES in words else []}

    kubectl, connect = Mock(json=read, flags=()), Mock(side_effect=Forbidden("no access to the nodes"))
    for _, seen in edited(world):
        assert (await explain_in_cluster(kubectl, seen.name, connect)).reason


def test_reason_of_another_release_is_kept_until_the_seal_is_checked() -> None:
    sealed = {"type": "Sealed", "status": "False", "reason": "Later", "message": ""}
    seen = replace(SEALED, seal=None, body={**SEALED.body, "status": {"term": "x", "conditions": [sealed]}})
    assert any(sealed.items() <= one.items() for one in status(seen)["conditions"])


@pytest.mark.parametrize("time", ["2026-01-01T00:00:00Z", "2026-01-01T02:00:00.0+02:00"])
def test_mirror_gets_an_edited_time_in_the_only_form_that_a_lease_accepts(time: str) -> None:
    seen = observed(held())
    (mirror,) = of(
        LEASE, plan(replace(seen, body={**seen.body, "status": {"history": [{"term": 1, "acquireTime": time}]}}))
    )
    assert mirror.body["spec"]["acquireTime"] == "2026-01-01T00:00:00.000000Z"
