"""Tests that each alert in the chart fires only when it should and has a runbook."""

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from support.alerts import CASES, Case, Series
from support.prerequisites import require

ROOT = Path(__file__).parents[3]
RULES = ROOT / "charts/leaderlease/files/rules.yaml"
RUNBOOKS = ROOT / "docs/runbooks"
PREFIX = "LeaderLease"
SECTIONS = ("Impact", "Diagnosis", "Mitigation", "Never")


def _rules() -> list[dict[str, Any]]:
    return [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]


ALERTS = [rule for rule in _rules() if "alert" in rule]
NAMES = sorted({rule["alert"].removeprefix(PREFIX) for rule in ALERTS})


def _promtool(*arguments: str) -> None:
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    done = subprocess.run(["promtool", *arguments], capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def _expected(case: Case) -> list[dict[str, Any]]:
    expected = []
    for severity in case.severities:
        rule = next(r for r in ALERTS if r["alert"] == PREFIX + case.alert and r["labels"]["severity"] == severity)
        annotations = {**rule["annotations"], "summary": case.summary}
        expected.append({"exp_labels": {**case.labels, "severity": severity}, "exp_annotations": annotations})
    return expected


def _unit_test(case: Case, series: Series, expected: list[dict[str, Any]], name: str) -> dict[str, Any]:
    return {
        "name": name,
        "interval": "15s",
        "input_series": [{"series": key, "values": values} for key, values in series.items()],
        "alert_rule_test": [{"eval_time": case.at, "alertname": PREFIX + case.alert, "exp_alerts": expected}],
    }


def test_promtool_accepts_the_rules() -> None:
    """Every expression parses, and no rule is duplicated."""
    _promtool("check", "rules", str(RULES))


@pytest.mark.slow
def test_every_alert_fires_only_for_expected_series(tmp_path: Path) -> None:
    """promtool checks the expressions, ``for`` durations, labels and annotations against ``CASES``."""
    tests = []
    for case in CASES:
        tests.append(_unit_test(case, case.series, _expected(case), f"{case.alert} fires"))
        tests += [_unit_test(case, series, [], f"{case.alert}: {why}") for why, series in case.quiet.items()]
    file = tmp_path / "unit-tests.yaml"
    order = [group["name"] for group in yaml.safe_load(RULES.read_text())["groups"]]
    content = {"rule_files": [str(RULES)], "group_eval_order": order, "evaluation_interval": "15s", "tests": tests}
    file.write_text(yaml.safe_dump(content, sort_keys=False))
    _promtool("test", "rules", str(file))


def test_every_alert_has_a_test_case_for_each_of_its_severities() -> None:
    """Each alert needs input series that trigger it and input series that do not."""
    known = {(PREFIX + case.alert, severity) for case in CASES for severity in case.severities}
    assert known == {(rule["alert"], rule["labels"]["severity"]) for rule in ALERTS}
    assert all(case.quiet for case in CASES)


@pytest.mark.parametrize("rule", ALERTS, ids=lambda rule: f"{rule['alert']}-{rule['labels']['severity']}")
def test_alert_has_severity_summary_description_and_runbook(rule: dict[str, Any]) -> None:
    """Each alert links to its own runbook with both a URL and a command that needs no cluster."""
    assert rule["labels"]["severity"] in ("critical", "warning", "info")
    assert set(rule["annotations"]) == {"summary", "description", "runbook", "runbook_url"}
    assert rule["annotations"]["runbook"] == f"leaderlease help {rule['alert']}"
    assert rule["annotations"]["runbook_url"] == f"RUNBOOKS/{rule['alert'].removeprefix(PREFIX)}.md"
    assert rule["alert"].startswith(PREFIX)


@pytest.mark.parametrize("name", NAMES)
def test_runbook_has_every_section(name: str) -> None:
    text = (RUNBOOKS / f"{name}.md").read_text()
    assert text.startswith(f"# {PREFIX}{name}\n")
    assert tuple(re.findall(r"^## (.*)$", text, re.MULTILINE)) == SECTIONS


def test_runbooks_and_their_index_match_the_alerts() -> None:
    """A runbook for an alert that no longer exists would be misleading."""
    assert sorted(page.stem for page in RUNBOOKS.glob("*.md") if page.stem != "README") == NAMES
    index = (RUNBOOKS / "README.md").read_text()
    assert sorted(set(re.findall(r"\]\((\w+)\.md\)", index))) == NAMES


def test_manual_lists_every_alert_that_can_page() -> None:
    table = (RUNBOOKS.parent / "monitoring.md").read_text().partition("### What pages")[2].partition("```")[0]
    paging = "".join(row.split("|")[2] for row in table.splitlines() if row.startswith("|"))
    critical = {rule["alert"] for rule in ALERTS if rule["labels"]["severity"] == "critical"}
    assert {f"LeaderLease{name}" for name in re.findall(r"\[(\w+)\]\(runbooks/", paging)} == critical


def test_renaming_the_label_cluster_changes_no_annotation() -> None:
    """The manual replaces this word in the whole file."""
    assert not [text for rule in ALERTS for text in rule["annotations"].values() if re.search(r"\bcluster\b", text)]
