"""The warning about pods whose rollout would cost most of a long lease."""

from typing import Any

import pytest

from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.injection.rollouts import about_rollouts
from leaderlease.controller.injection.webhook import WARNING_CHARS_MAX
from leaderlease.wire.session import Spec
from support.pods import make
from support.refusals import names

APP = {"name": "app"}
INIT = {"initContainers": [{"name": "migrate"}]}
PROBED = {**INIT, "containers": [{**APP, "readinessProbe": {"tcpSocket": {"port": 8080}}}]}
HOOK = {"containers": [APP, {"name": "other", "lifecycle": {"preStop": {"sleep": {"seconds": 10}}}}]}
LONG, PERMANENT = Spec(20_000), Spec(None)


def warnings(spec: Any, lease: Spec, **annotations: str) -> list[str]:
    pod = make("billing", spec, **annotations)
    return list(about_rollouts(pod, read_parameters(pod), {"short": Spec(3_000), "billing": lease}))


@pytest.mark.parametrize("lease", [LONG, Spec(20_000, shards=4)])
@pytest.mark.parametrize(
    ("spec", "annotations", "cause"),
    [(INIT, {}, "init container"), (PROBED, {"app_port": "none"}, "init container"), (HOOK, {}, "preStop")],
)
def test_warning_names_the_cost_the_cause_and_the_remedy(spec: Any, annotations: Any, cause: str, lease: Spec) -> None:
    [warning] = warnings(spec, lease, **annotations)
    names(warning, "20s", cause, "leaderlease.dev/max-remaining-seconds")
    assert len(f"leaderlease: {warning}") <= WARNING_CHARS_MAX


def test_permanent_lock_gets_another_remedy_because_it_has_no_deadline() -> None:
    [warning] = warnings(INIT, PERMANENT, max_remaining_seconds="3")
    names(warning, "billing", "release", "leaderlease.dev/app-port")


@pytest.mark.parametrize(
    ("spec", "lease", "annotations"),
    [
        ({}, LONG, {}),
        (PROBED, LONG, {}),
        ({"initContainers": [{"name": "proxy", "restartPolicy": "Always"}]}, LONG, {}),
        (INIT | HOOK, Spec(5_000), {}),
        (INIT | HOOK, Spec(20_000, keys=True), {}),
        (INIT | HOOK, LONG, {"max_remaining_seconds": "3"}),
        (INIT | HOOK, LONG, {"drain": "tcp:8080"}),
        (INIT | HOOK, LONG, {"sidecar": "false"}),
        (INIT | HOOK, LONG, {"lease_endpoint": "shop/lock"}),
        (HOOK, LONG, {"keep_while_unready": "true"}),
        (HOOK, PERMANENT, {}),
    ],
)
def test_pod_whose_rollout_is_quick_gets_no_warning(spec: Any, lease: Spec, annotations: Any) -> None:
    assert warnings(spec, lease, **annotations) == []
