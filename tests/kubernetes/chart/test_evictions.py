"""The chart value ``webhook.evictMissed``, which lets the operator evict pods that have no sidecar."""

import pytest

from support.helm import Helm, pick, read


@pytest.mark.parametrize("is_on", [True, False], ids=["by default", "turned off"])
def test_operator_may_evict_pods_without_a_sidecar_only_if_the_feature_is_enabled(helm: Helm, is_on: bool) -> None:
    objects = helm.objects("defaults") if is_on else read(helm.text({"webhook": {"evictMissed": False}}))
    environ = pick(objects, "Deployment")["spec"]["template"]["spec"]["containers"][0]["env"]
    assert {"name": "LEADERLEASE_EVICT_MISSED", "value": str(is_on).lower()} in environ
    webhook = pick(objects, "MutatingWebhookConfiguration")["webhooks"][0]
    for rules in (pick(objects, "ClusterRole", "-operator")["rules"], webhook["rules"]):
        assert any("pods/eviction" in rule.get("resources", ()) for rule in rules) is is_on
