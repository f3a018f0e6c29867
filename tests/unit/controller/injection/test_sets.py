"""How the annotations for locks and shards reach the sidecar, and when a set lets a pod hold nothing."""

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.controller.injection.sets import set_obstacle
from leaderlease.controller.injection.warnings import plan_wrong_options
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.kube.resource import SOURCE
from leaderlease.controller.kube.specs import LeaseSpec
from leaderlease.conventions.sidecar import LEASES_MAX
from leaderlease.errors import ConfigError
from leaderlease.wire.session import Spec
from support.observations import NOW
from support.pods import INJECTION, flags, make
from support.refusals import names, refused


def created(label: str, **annotations: str) -> Pod:
    body = inject(make(label, **annotations), INJECTION)
    return pod_of({**body, "metadata": {**body["metadata"], "namespace": "shop", "name": "a", "uid": "1"}})


def test_each_name_gets_the_flag_of_its_kind() -> None:
    found = flags(inject(make("queues.billing", shards="queues", locks="jobs, files"), INJECTION))
    assert (found["--lease"], found["--shards"], found["--locks"]) == (["billing"], ["queues"], ["jobs", "files"])


@pytest.mark.parametrize("sidecar", ["true", "false"])
def test_pod_asks_for_the_sets_in_its_annotations(sidecar: str) -> None:
    assert created("billing", shards="queues", locks="jobs", sidecar=sidecar).injected == {"billing", "queues", "jobs"}


@pytest.mark.parametrize(
    ("annotations", "told"),
    [
        ({"shards": "16"}, ("leaderlease.dev/shards", "'16'")),
        ({"locks": "true"}, ("leaderlease.dev/locks", "'true'")),
        ({"locks": "jobs/a"}, ("leaderlease.dev/locks", "'jobs/a'")),
        ({"locks": "a", "shards": "a"}, ("leaderlease.dev/shards", "'a'", "leaderlease.dev/locks")),
        ({"locks": ",".join(f"a{n}" for n in range(LEASES_MAX))}, ("leaderlease.dev/locks", str(LEASES_MAX))),
        ({"locks": "a", "lease_endpoint": "shop/a"}, ("leaderlease.dev/locks", "leaderlease.dev/lease-endpoint")),
    ],
)
def test_invalid_set_is_refused(annotations: dict[str, str], told: tuple[str, ...]) -> None:
    with pytest.raises(ConfigError) as caught:
        created("billing", **annotations)
    refused(caught.value, "invalid", told)


def test_set_whose_name_is_a_number_is_accepted_with_the_label() -> None:
    assert created("16", shards="16").container.sets == {"16": "shards"}


def test_sidecar_that_takes_a_set_for_another_kind_gets_an_event() -> None:
    specs = {"queues": LeaseSpec(shards=4), "billing": LeaseSpec()}
    for wrong in (created("queues"), created("queues", locks="queues")):
        (post,) = plan_wrong_options(wrong, specs, NOW)
        names(post.body["note"], "'queues'", "leaderlease.dev/shards")
    for right in (created("billing", shards="queues"), created("queues", sidecar="false")):
        assert plan_wrong_options(right, specs, NOW) == []


MANAGED = Spec(3_000, shards=16, source=SOURCE)
WITHDRAWN = Spec(3_000, shards=16, mode="Paused")
BY_HAND = Spec(3_000, shards=16)


@pytest.mark.parametrize(
    ("declared", "spec", "option", "remedy"),
    [
        (WITHDRAWN, LeaseSpec(shards=32), "shards", "shards: 16"),
        (MANAGED, LeaseSpec(shards=32), "shards", "shards: 16"),
        (WITHDRAWN, LeaseSpec(shards=32), None, "shards: 16"),
        (WITHDRAWN, LeaseSpec(keys=True), "locks", "shards: 16"),
        (BY_HAND, LeaseSpec(), "", "shards: 16"),
        (Spec(3_000, keys=True), LeaseSpec(shards=4), "shards", "withdraw"),
        (WITHDRAWN, None, "", "leaderlease.dev/shards"),
        (Spec(3_000, keys=True), None, "shards", "leaderlease.dev/locks"),
    ],
)
def test_p12_set_at_the_quorum_is_an_obstacle_for_a_pod_that_can_hold_nothing(
    declared: Spec, spec: LeaseSpec | None, option: str | None, remedy: str
) -> None:
    names(set_obstacle("shop/queues", declared, spec, option), "shop/queues", remedy)


@pytest.mark.parametrize(
    ("declared", "spec", "option"),
    [
        pytest.param(WITHDRAWN, LeaseSpec(shards=16), "shards", id="created again, not declared yet"),
        pytest.param(WITHDRAWN, LeaseSpec(shards=16, mode="Paused"), "shards", id="paused"),
        pytest.param(WITHDRAWN, None, "shards", id="created after the pod"),
        pytest.param(WITHDRAWN, None, None, id="without a sidecar"),
        pytest.param(BY_HAND, LeaseSpec(shards=32), "shards", id="the administrator's set stays active"),
        pytest.param(
            Spec(3_000, keys=True, source=SOURCE), LeaseSpec(shards=4), "shards", id="keys, not withdrawn yet"
        ),
        pytest.param(Spec(3_000, source=SOURCE), LeaseSpec(shards=4), "shards", id="single, not replaced yet"),
    ],
)
def test_p12_pod_that_can_work_has_no_obstacle(declared: Spec, spec: LeaseSpec | None, option: str | None) -> None:
    assert set_obstacle("shop/queues", declared, spec, option) == ""
