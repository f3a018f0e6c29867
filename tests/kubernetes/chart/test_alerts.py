"""The alerts as the chart renders them, evaluated by promtool."""

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from support.alerts import CASES, Case
from support.helm import NAMESPACE, Helm, pick, read
from support.prerequisites import require

PREFIX = "LeaderLease"
OF_BOTH_KINDS = [next(case for case in CASES if case.alert == alert) for alert in ("QuorumLost", "NoLeader")]


def _test(case: Case, rules: list[dict[str, Any]]) -> dict[str, Any]:
    """Return promtool's test that the case fires with its own labels, and with a namespace."""
    name = PREFIX + case.alert
    annotations = {rule["labels"]["severity"]: rule["annotations"] for rule in reversed(rules) if rule["alert"] == name}
    expected = [
        {
            "exp_labels": {"namespace": NAMESPACE, **case.labels, "severity": severity},
            "exp_annotations": {**annotations[severity], "summary": case.summary},
        }
        for severity in case.severities
    ]
    return {
        "name": name,
        "interval": "15s",
        "input_series": [{"series": key, "values": values} for key, values in case.series.items()],
        "alert_rule_test": [{"eval_time": case.at, "alertname": name, "exp_alerts": expected}],
    }


@pytest.mark.parametrize("cases", [OF_BOTH_KINDS, pytest.param(CASES, marks=pytest.mark.slow)], ids=["two", "all"])
def test_alert_without_a_namespace_gets_that_of_the_release(helm: Helm, tmp_path: Path, cases: list[Case]) -> None:
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    spec = pick(read(helm.text({"metrics": {"prometheusRule": {"enabled": True}}})), "PrometheusRule")["spec"]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump(spec))
    rules = [rule for group in spec["groups"] for rule in group["rules"] if "alert" in rule]
    content = {
        "rule_files": ["rules.yaml"],
        "group_eval_order": [group["name"] for group in spec["groups"]],
        "evaluation_interval": "15s",
        "tests": [_test(case, rules) for case in cases],
    }
    (tmp_path / "tests.yaml").write_text(yaml.safe_dump(content))
    command = ["promtool", "test", "rules", "tests.yaml"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
