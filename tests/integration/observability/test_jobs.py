"""The series of scheduled jobs, and the rules for them as the manual prints them."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from leaderlease.wire import session as wire
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED
from support.alerts import nodes
from support.manual import ROOT
from support.nodes import NAME, Cluster, declare
from support.prerequisites import require
from support.scrapes import scrape_node

KEYS = wire.Spec(1_000, keys=True)
JOB = {"namespace": "shop", "lease": "jobs/report"}
HOUR_S = 3_600
STEPS = 12
"""Samples in an hour. With fewer, a series would be stale between two of them."""
MISSED, UNSEEN = "JobMissed", "JobUnseen"


def _record(cluster: Cluster, name: str, *, start_s: int = 60, step: int = 1) -> None:
    cluster[1].client().tell(wire.PeriodRequest(1, name, start_s, step))
    cluster.run()


def _series(cluster: Cluster, lease: str = "lock/report") -> dict[str, float]:
    found = re.findall(rf'\nleaderlease_job_(\w+){{lease="{lease}",namespace="shop"}} (\S+)', scrape_node(cluster[2]))
    return {name.removesuffix("_timestamp_seconds"): float(value) for name, value in found}


def test_every_node_exports_the_latest_period_its_result_and_the_latest_success() -> None:
    cluster = Cluster()
    declare(cluster, KEYS)
    _record(cluster, f"{NAME}/report")
    assert _series(cluster) == {"period_start": 60, "result": 0}
    _record(cluster, f"{NAME}/report", step=SUCCEEDED)
    success = {"last_success": cluster.now_ms // 1_000}
    assert _series(cluster) == {"period_start": 60, "result": 2, **success}
    cluster.run(5_000)
    _record(cluster, f"{NAME}/report", start_s=120, step=FAILED)
    assert _series(cluster) == {"period_start": 120, "result": 1, **success}


def test_only_jobs_of_a_present_declaration_are_exported() -> None:
    cluster = Cluster()
    declare(cluster, KEYS)
    _record(cluster, f"{NAME}/report")
    for spec in (None, wire.Spec(1_000), KEYS):
        declare(cluster, spec)
        assert bool(_series(cluster)) == (spec == KEYS)


def test_job_on_an_undeclared_lease_is_exported_only_with_auto_declare() -> None:
    cluster = Cluster()
    _record(cluster, NAME)
    assert _series(cluster, "lock")
    cluster[2].sessions.declarations.is_automatic = False
    assert not _series(cluster, "lock")


def test_jobs_beyond_the_limit_are_counted_as_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaderlease.node.metrics.JOB_SERIES_MAX", 2)
    cluster = Cluster()
    declare(cluster, KEYS)
    for key in "edcba":
        _record(cluster, f"{NAME}/{key}")
    assert [key for key in "abcde" if _series(cluster, f"lock/{key}")] == ["a", "b"]
    assert "\nleaderlease_lease_series_dropped 3.0\n" in scrape_node(cluster[2])


def _counts(cluster: Cluster, node: int, lease: str = "lock") -> dict[str, float]:
    """Return the jobs by result, and under an empty name the time of the last failure."""
    pattern = rf'\nleaderlease_jobs\w*{{lease="{lease}",namespace="shop"(?:,result="(\w+)")?}} (\S+)'
    return {name: float(value) for name, value in re.findall(pattern, scrape_node(cluster[node], shows_keys=False))}


def test_without_keys_jobs_are_counted_by_set_and_result(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaderlease.node.metrics.JOB_SERIES_MAX", 2)
    cluster = Cluster()
    declare(cluster, KEYS)
    for key, step in {"ann-a": 1, "ann-b": FAILED, "ann-c": FAILED, "ann-d": SUCCEEDED}.items():
        _record(cluster, f"{NAME}/{key}", step=step)
    _record(cluster, "shop/single", step=FAILED)
    assert _counts(cluster, 2) == {"none": 1, "failed": 2, "succeeded": 1, "": 0}
    assert _counts(cluster, 2, "single")["failed"] == 1
    scrape = scrape_node(cluster[2], shows_keys=False)
    assert "ann-" not in scrape
    assert '\nleaderlease_job_result{lease="single",namespace="shop"} 1.0\n' in scrape
    assert "\nleaderlease_lease_series_dropped 0.0\n" in scrape


def test_only_a_new_failure_changes_the_time_of_the_last_one() -> None:
    cluster = Cluster()
    declare(cluster, KEYS)
    failed_s = 0
    for start_s, step, is_new in ((60, 1, False), (60, FAILED, True), (60, FAILED, False), (120, FAILED, True)):
        cluster.run(5_000)
        _record(cluster, f"{NAME}/report", start_s=start_s, step=step)
        failed_s = cluster.now_ms // 1_000 if is_new else failed_s
        assert _counts(cluster, 1)[""] == failed_s


def _node(*successes_h: int, until_h: int = 100) -> str:
    """Return the samples of a node that learns of a success at each of these hours, until it stops exporting them."""
    latest = (max((at for at in successes_h if at * STEPS <= step), default=0) for step in range(until_h * STEPS))
    return " ".join(str(at * HOUR_S) if at else "_" for at in latest) + " stale"


DAILY = _node(20, 44, 68, 92)
SITUATIONS = {
    "a daily job, from before its first run": ((DAILY,) * 3, {}),
    "a day of 25 hours": ((_node(20, 45, 69, 93),) * 3, {}),
    "one node lags, and one is down": ((DAILY, _node(20), _node(20, until_h=30)), {}),
    "only the node that lags is left for some hours": ((_node(20, 44, 68, 92, until_h=95), _node(20)), {}),
    "one run fails": ((_node(20, 68, 92),) * 3, {MISSED: range(47, 68)}),
    "the first success comes late": ((_node(50, 74, 98),) * 3, {UNSEEN: range(26, 50)}),
    "the job never runs": ((), {UNSEEN: range(26, 100)}),
    "the declaration is withdrawn": ((_node(20, until_h=40),) * 3, {MISSED: range(47, 88), UNSEEN: range(66, 100)}),
}
"""The samples of each node, and the full hours at which each alert fires."""


def test_rules_in_the_manual_fire_only_for_a_missed_job(tmp_path: Path) -> None:
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    blocks = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/monitoring.md").read_text(), flags=re.DOTALL)
    (rules,) = (block for block in blocks if MISSED in block)
    (tmp_path / "rules.yaml").write_text(rules)
    summaries = {one["alert"]: one["annotations"]["summary"] for one in yaml.safe_load(rules)["groups"][0]["rules"]}
    assert set(summaries) == {MISSED, UNSEEN}
    tests = []
    for name, (samples, firing) in SITUATIONS.items():
        series = nodes("job_last_success_timestamp_seconds", *samples, labels=JOB)
        series |= nodes("job_last_success_timestamp_seconds", DAILY, labels={**JOB, "lease": "jobs/healthy"})
        series |= nodes("job_last_success_timestamp_seconds", _node(1), labels={**JOB, "namespace": "other"})
        checks = []
        for alert, summary in summaries.items():
            text = summary.replace("{{ $labels.namespace }}/{{ $labels.lease }}", "shop/jobs/report")
            fired = [{"exp_labels": {**JOB, "severity": "warning"}, "exp_annotations": {"summary": text}}]
            checks += [
                {"eval_time": f"{at}h", "alertname": alert, "exp_alerts": fired if at in firing.get(alert, ()) else []}
                for at in range(100)
            ]
        given = [{"series": key, "values": values} for key, values in series.items()]
        tests.append({"name": name, "interval": "5m", "input_series": given, "alert_rule_test": checks})
    content = {"rule_files": ["rules.yaml"], "evaluation_interval": "5m", "tests": tests}
    (tmp_path / "tests.json").write_text(json.dumps(content))
    command = ["promtool", "test", "rules", "tests.json"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
