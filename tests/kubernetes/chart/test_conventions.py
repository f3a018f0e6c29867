"""The chart's support for use as a subchart, null values, and values reused from earlier releases."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from chart.test_render import pods
from support.helm import CHART, KUBE_VERSION, NAMESPACE, Helm, pick, read
from support.releases import RELEASES, Release, unpack

pytestmark = pytest.mark.slow

DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
JOB = {"tls": {"mode": "job"}}
"""Values that make rendering deterministic. The default TLS mode generates new certificates on every render."""
REMOVED = {
    "podSecurityContext": None,
    "containerSecurityContext": {"seccompProfile": None},
    "node": {"resources": None, "topologySpread": None, "livenessProbe": None, "podDisruptionBudget": None},
    "operator": {"resources": {"limits": None}, "readinessProbe": {"timeoutSeconds": None}},
    "networkPolicy": {"enabled": None},
}


def render(helm: Helm, chart: Path, values: dict[str, Any]) -> list[dict[str, Any]]:
    """Render a chart with the given values and return the resulting objects."""
    done = helm.run("template", "shop", str(chart), "-n", NAMESPACE, "--kube-version", KUBE_VERSION, values=values)
    assert done.returncode == 0, done.stderr
    return read(done.stdout)


def parent(home: Path, values: dict[str, Any], **dependency: Any) -> Path:
    """Create a parent chart that depends on the LeaderLease chart, and return its path."""
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["version"]
    dependencies = [{"name": "leaderlease", "version": version, **dependency}]
    shutil.copytree(CHART, home / "charts" / "leaderlease")
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
    (home / "Chart.yaml").write_text(json.dumps(chart))
    (home / "values.yaml").write_text(json.dumps(values))
    return home


def with_defaults(home: Path, values: str) -> Path:
    """Copy the chart with a different values.yaml, to simulate `helm upgrade --reuse-values`. Return its path."""
    chart = shutil.copytree(CHART, home / "leaderlease")
    (chart / "values.yaml").write_text(values)
    return chart


def assert_removed(objects: list[dict[str, Any]]) -> None:
    """Assert that the values in ``REMOVED`` are absent and that their sibling values remain."""
    nodes, operator = (pick(objects, kind)["spec"]["template"]["spec"] for kind in ("StatefulSet", "Deployment"))
    assert not any(spec["securityContext"] for _, spec in pods(objects))
    assert "seccompProfile" not in nodes["containers"][0]["securityContext"]
    assert nodes["containers"][0]["securityContext"]["runAsNonRoot"] is True
    assert {"resources", "livenessProbe", "readinessProbe"} & nodes["containers"][0].keys() == {"readinessProbe"}
    assert "topologySpreadConstraints" not in nodes
    assert operator["containers"][0]["resources"].keys() == {"requests"}
    assert operator["containers"][0]["readinessProbe"].keys() == {"httpGet", "periodSeconds", "failureThreshold"}
    assert pick(objects, "PodDisruptionBudget")["metadata"]["name"].endswith("-operator")
    assert "NetworkPolicy" not in {one["kind"] for one in objects}


def test_parent_chart_condition_enables_and_disables_subchart(helm: Helm, tmp_path: Path) -> None:
    values = {"leaderlease": {"enabled": True}, "global": {"region": "north"}}
    chart = parent(tmp_path, values, condition="leaderlease.enabled")
    assert pick(render(helm, chart, {}), "StatefulSet")["metadata"]["name"] == "shop-leaderlease-node"
    assert render(helm, chart, {"leaderlease": {"enabled": False}}) == []


def test_parent_chart_tag_enables_and_disables_subchart(helm: Helm, tmp_path: Path) -> None:
    chart = parent(tmp_path, {"tags": {"leases": False}}, tags=["leases"])
    assert render(helm, chart, {}) == []
    assert pick(render(helm, chart, {"tags": {"leases": True}}), "StatefulSet")


@pytest.mark.parametrize(("alias", "name"), [("locks", "locks"), ("Leader_Lease", "leader-lease")])
def test_subchart_alias_is_used_in_object_names(helm: Helm, tmp_path: Path, alias: str, name: str) -> None:
    chart = parent(tmp_path, {alias: {"enabled": True, "node": {"replicas": 5}}}, alias=alias)
    nodes = pick(render(helm, chart, {}), "StatefulSet")
    assert (nodes["metadata"]["name"], nodes["spec"]["replicas"]) == (f"shop-{name}-node", 5)


def test_setting_a_value_to_null_removes_its_default(helm: Helm) -> None:
    assert_removed(render(helm, CHART, REMOVED))


def test_setting_a_subchart_value_to_null_removes_its_default(helm: Helm, tmp_path: Path) -> None:
    assert_removed(render(helm, parent(tmp_path, {}), {"leaderlease": REMOVED}))


def test_every_value_can_be_null(helm: Helm) -> None:
    """A null value disables an optional feature. Required settings fall back to their defaults."""

    def nulls(values: dict[str, Any]) -> Iterator[tuple[str, Any]]:
        for key, value in values.items():
            yield key, dict(nulls(value)) if isinstance(value, dict) and value else None

    for values in (dict.fromkeys(DEFAULTS), dict(nulls(DEFAULTS))):
        objects = render(helm, CHART, values)
        nodes = pick(objects, "StatefulSet")["spec"]
        assert nodes["replicas"] == 3
        assert nodes["template"]["spec"]["containers"][0]["image"].startswith("leaderlease/agent:")
        assert not {"NetworkPolicy", "MutatingWebhookConfiguration", "Role"} & {one["kind"] for one in objects}


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_new_chart_values_get_their_defaults_when_upgrade_reuses_old_values(
    helm: Helm, tmp_path: Path, release: Release
) -> None:
    """If this test fails after you add a chart value, add that value to `$since` in _helpers.tpl."""
    chart = with_defaults(tmp_path, (unpack(release).root / "charts" / "leaderlease" / "values.yaml").read_text())
    assert render(helm, chart, JOB) == render(helm, CHART, JOB)
    objects = render(helm, chart, {"node": {"topologySpread": None}, "webhook": {"port": 10250}})
    assert pick(objects, "CronJob")["spec"]["schedule"] == DEFAULTS["tls"]["selfSigned"]["schedule"]
    pod = pick(objects, "StatefulSet")["spec"]["template"]["spec"]
    assert "topologySpreadConstraints" not in pod
    assert pod["securityContext"] == DEFAULTS["podSecurityContext"]


def test_chart_passes_the_certificate_renewal_window_to_the_operator(helm: Helm) -> None:
    def seconds(tls: dict[str, Any]) -> int:
        text = pick(render(helm, CHART, {"tls": tls}), "ConfigMap", "-operator")["data"]["quorum.yaml"]
        return int(yaml.safe_load(text)["metadata"]["annotations"]["leaderlease.dev/renew-before"])

    names = {"node": "n", "operator": "o", "webhook": "w", "webhookCABundle": "PEM"}
    assert seconds({}) == 120 * 86_400
    assert seconds({"mode": "job"}) == 30 * 86_400
    assert seconds({"mode": "certManager", "certManager": {"renewBefore": "1h08m5s"}}) == 4_085
    assert seconds({"mode": "existingSecret", "existingSecret": names}) == 0
