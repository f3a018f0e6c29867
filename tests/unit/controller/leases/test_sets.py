"""What the operator plans for a LeaderLease with keys or shards."""

from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.client.core.balance import view_of
from leaderlease.controller.actions import Declare, PatchStatus
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.sidecar_container import SidecarContainer
from leaderlease.controller.leases.observed import Ownership
from leaderlease.controller.leases.shard_plan import crashed_seats, has_crashed, ownership_of, plan_step_downs
from leaderlease.wire.session import LeaseInfo, Spec
from support.observations import HEALTHY, condition, done, holder, observed, of, plan, pod, status
from unit.controller.leases.test_vacancy import SICK, candidate

SHARDS = {"shards": 4}
FULL = Ownership({"b": 1, "a": 3}, has_candidates=True)


def part(name: str, owner: str, **changes: Any) -> LeaseInfo:
    return LeaseInfo(f"shop/billing/{name}", "held", holder(owner), 1, 3_000, 2_000, 0, **changes)


@pytest.mark.parametrize(("spec", "more"), [({"keys": True}, set()), (SHARDS, {"FullyOwned"})])
def test_p5_declared_set_is_ready_and_gets_only_a_status(spec: Any, more: set[str]) -> None:
    seen = observed(spec=spec, pods=(pod(),))
    assert [type(action) for action in plan(seen)] == [PatchStatus]
    assert status(seen).keys() == {"observedGeneration", "quorum", "conditions"}
    assert {one["type"] for one in status(seen)["conditions"]} == {"Ready", "QuorumAvailable", *more}
    assert condition(seen, "Ready") == ("True", "Declared")
    assert plan(done(seen)) == []


@pytest.mark.parametrize(
    ("mode", "ownership", "held", "expected"),
    [
        ("Active", FULL, "4/4", ("True", "AllShardsHeld")),
        ("Active", Ownership({"a": 3}, has_candidates=True), "3/4", ("False", "ShardsVacant")),
        ("Active", Ownership(), "0/4", ("False", "NoCandidate")),
        ("Paused", Ownership(), "0/4", ("False", "Paused")),
        ("Active", Ownership(is_known=False), None, ("Unknown", "NotReadYet")),
    ],
)
def test_p5_status_shows_the_held_shards(mode: str, ownership: Ownership, held: str | None, expected: Any) -> None:
    seen = observed(spec={**SHARDS, "mode": mode}, ownership=ownership)
    assert (status(seen).get("held"), condition(seen, "FullyOwned")) == (held, expected)
    assert plan(done(seen)) == []


def user(option: str, name: str = "billing-0", **container: Any) -> Pod:
    """Return a pod whose sidecar asks for ``locks`` or ``shards``, or else for a single lease."""
    return candidate(name, container=SidecarContainer(sets={"billing": option}, **container))


@pytest.mark.parametrize(("kind", "option"), [({"keys": True}, "locks"), (SHARDS, "shards")])
def test_cause_says_why_no_pod_can_use_a_set(kind: Any, option: str) -> None:
    def cause(*pods: Pod, **spec: Any) -> str | None:
        return status(observed(spec=kind | spec, ownership=Ownership(), related_pods=pods)).get("cause")

    assert cause(user("")) == "SetMismatch"
    assert cause(user(option), candidates={"serviceAccountNames": ["other"]}) == "NotAdmitted"
    assert cause(user(""), mode="Paused") == "Paused"
    assert cause(candidate(sidecar="wanted")) == "InjectionMissed"
    assert cause(candidate(injected=frozenset({"biling"}))) == "LabelTypo"
    usual = "NoCandidate" if option == "shards" else None
    starting = user(option, not_running="ContainerCreating")
    assert cause() == cause(starting) == cause(candidate(sidecar="direct")) == usual


def test_set_of_keys_has_no_cause_while_one_pod_can_lock() -> None:
    pods = (user(""), user("locks", "billing-1"), candidate("billing-2", sidecar="wanted"))
    assert "cause" not in status(observed(spec={"keys": True}, related_pods=pods))


def test_fully_owned_quotes_the_sidecars_and_a_new_operator_keeps_that() -> None:
    seen = observed(spec=SHARDS, ownership=Ownership(), related_pods=(user("shards"),), reports=SICK)
    assert (condition(seen, "FullyOwned"), status(seen)["cause"]) == (("False", "NoCandidate"), "HealthCheckFailing")
    assert "billing-0 fails its health check: status 500" in find(status(seen), "FullyOwned")["message"]
    unasked = replace(done(seen), reports=None)
    assert plan(unasked) == plan(replace(unasked, ownership=None)) == []
    assert "cause" not in status(replace(unasked, ownership=FULL))


def test_owners_are_kept_until_the_first_list_but_not_without_a_majority() -> None:
    seen = replace(done(observed(spec=SHARDS, ownership=FULL)), ownership=None)
    assert plan(seen) == []
    lost = replace(seen, quorum=replace(HEALTHY, healthy=1, is_available=False))
    assert status(lost).keys().isdisjoint({"held", "owners"})
    assert (condition(lost, "FullyOwned")[0], status(lost)["cause"]) == ("Unknown", "NoMajority")


def test_p3_refusal_of_old_nodes_is_the_message_of_ready() -> None:
    seen = observed(spec=SHARDS, declared=None, declare_error="upgrade it first", ownership=Ownership())
    assert condition(seen, "Ready") == condition(seen, "FullyOwned") == ("False", "NotDeclared")
    assert status(seen)["conditions"][0]["message"] == "upgrade it first"


@pytest.mark.parametrize("spec", [{}, {"keys": True}, {"shards": 8}], ids=str)
def test_p12_former_set_is_not_replaced_by_another_kind_or_count(spec: Any) -> None:
    seen = observed(spec=spec, declared=Spec(3_000, mode="Paused", shards=4), ownership=Ownership())
    assert of(Declare, plan(seen)) == []
    assert status(seen).keys().isdisjoint({"held", "owners"}), "the former owners may still work"
    assert (condition(seen, "Stalled"), status(seen)["cause"]) == (("True", "SetMismatch"), "SetMismatch")
    assert plan(done(seen)) == []


def test_seats_and_shards_in_their_lock_delay_are_not_counted() -> None:
    parts = [part("0", "a"), part("1", "b", lock_delay_ms=5_000), part("seat-0", "a")]
    assert ownership_of(view_of(4, parts)) == Ownership({"a": 1}, has_candidates=True)


@pytest.mark.parametrize(
    ("rules", "state", "seated", "asked"),
    [
        pytest.param({}, {"is_ready": False}, "b", [], id="not ready"),
        pytest.param({"pods": ("uid-b",)}, {}, "a", ["seat-0", "0"], id="not admitted"),
        pytest.param({"pods": ("uid-b",), "mode": "Paused"}, {}, "ab", [], id="paused"),
        pytest.param({}, {"is_terminating": True}, "b", ["0"], id="terminating"),
        pytest.param({}, {"is_terminating": True}, "ab", [], id="still seated"),
        pytest.param({}, {"is_terminating": True}, "", [], id="no successor"),
        pytest.param({}, {"is_terminating": True, "drains": True}, "b", [], id="drains"),
        pytest.param({}, {"is_terminating": True, "keeps": True}, "b", [], id="keeps"),
    ],
)
def test_p17_owner_is_asked_like_a_single_holder(rules: Any, state: Any, seated: str, asked: list[str]) -> None:
    parts = [part("0", "a"), part("1", "b"), *(part(f"seat-{n}", owner) for n, owner in enumerate(seated))]
    pods = {one.name: pod("a", **state) if one.holder == holder("a") else pod("b") for one in parts}
    found = plan_step_downs(Spec(3_000, shards=4, **rules), view_of(4, [*parts, part("2", "deleted")]), pods)
    assert [one.name.rpartition("/")[2] for one in found] == asked


CRASHED = {"has_exited": True, "misses_crashes": True}


@pytest.mark.parametrize(
    ("mode", "state", "other", "asked"),
    [
        pytest.param("Active", CRASHED, {}, ["seat-0"], id="crashed"),
        pytest.param("Paused", CRASHED, {}, [], id="paused"),
        pytest.param("Active", {"misses_crashes": True, "is_ready": False}, {}, [], id="not ready"),
        pytest.param("Active", {"has_exited": True}, {}, [], id="watched, or without a sidecar"),
        pytest.param("Active", CRASHED | {"keeps": True}, {}, [], id="keeps"),
        pytest.param("Active", CRASHED, CRASHED, [], id="all have crashed"),
        pytest.param("Active", CRASHED, {"is_terminating": True}, [], id="no successor"),
    ],
)
def test_p17_pod_whose_application_has_exited_is_asked_for_its_seat(
    mode: Any, state: Any, other: Any, asked: list[str]
) -> None:
    parts = [part("0", "a"), part("seat-0", "a"), part("seat-1", "b")]
    pods = {one.name: pod("a", **state) if one.holder == holder("a") else pod("b", **other) for one in parts}
    found = crashed_seats(Spec(3_000, shards=4, mode=mode), view_of(4, parts), pods)
    assert [one.name.rpartition("/")[2] for one in found] == asked


@pytest.mark.parametrize(
    ("container", "misses_crashes"),
    [
        ({"name": "leaderlease", "args": ["sidecar", "--health-period", "1"]}, True),
        ({"name": "elector", "command": ["sh", "-c", "exec leaderlease sidecar --app-port none"]}, True),
        ({"name": "leaderlease", "env": [{"name": "LEADERLEASE_APP_PORT", "value": "8080"}]}, False),
        ({"name": "leaderlease", "args": ["sidecar", "--health=tcp://127.0.0.1:8080"]}, False),
        ({"name": "app"}, False),
    ],
)
def test_sidecar_without_a_port_or_a_health_check_misses_crashes(container: Any, misses_crashes: bool) -> None:
    body = {"metadata": {"namespace": "shop", "name": "a", "uid": "a"}, "spec": {"containers": [container]}}
    assert pod_of(body).misses_crashes is misses_crashes


RUNNING = {"state": {"running": {}}}
COMPLETED = {"state": {"terminated": {"exitCode": 0}}}
FAILED = {"state": {"terminated": {"exitCode": 1}}}
BACKING_OFF = {"state": {"waiting": {}}, "lastState": COMPLETED["state"]}


@pytest.mark.parametrize(
    ("statuses", "default", "is_crashed"),
    [
        pytest.param({"setup": COMPLETED, "worker": RUNNING}, "", False, id="another container works"),
        pytest.param({"setup": BACKING_OFF, "worker": RUNNING}, "", False, id="before its restart"),
        pytest.param({"setup": COMPLETED, "worker": FAILED}, "", True, id="the other one has exited"),
        pytest.param({"app": COMPLETED, "logs": RUNNING}, "app", True, id="named as the application"),
        pytest.param({"app": FAILED, "logs": RUNNING}, "", True, id="failed"),
        pytest.param({"app": COMPLETED, "istio-proxy": RUNNING}, "", True, id="beside a proxy"),
    ],
)
def test_p17_container_that_completes_beside_another_has_not_crashed(
    statuses: dict[str, Any], default: str, is_crashed: bool
) -> None:
    annotations = {"kubectl.kubernetes.io/default-container": default}
    statuses = statuses | {"elector": RUNNING}
    containers = [{"name": name, "args": ["sidecar"] if name == "elector" else []} for name in statuses]
    body = {
        "metadata": {"namespace": "shop", "name": "a", "uid": "a", "annotations": annotations},
        "spec": {"containers": containers},
        "status": {"containerStatuses": [{"name": name, **one} for name, one in statuses.items()]},
    }
    assert has_crashed(pod_of(body)) is is_crashed
