"""Custom resources, chart values, alerts and the operator's names stay compatible with the latest release."""

import ast
import json
import re
from functools import partial
from typing import Any

import pytest
import yaml

from compat import metrics, schemas
from compat.promises import PROMISES, changed, flat, missing
from support.releases import ROOT

CHART = ROOT / "charts" / "leaderlease"
OTHER_PAGES = ("design", "protocol", "testing", "how-it-works", "sdk", "sdk-details")
"""Names on these pages are not part of the operator's public interface."""


@pytest.fixture
def schema() -> Any:
    return json.loads((CHART / "values.schema.json").read_text())


@pytest.fixture
def values() -> Any:
    return yaml.safe_load((CHART / "values.yaml").read_text())


def documented_words() -> set[str]:
    """Return the labels, annotations, conditions and reasons that the manual names."""
    pages = [page for page in (*ROOT.glob("docs/**/*.md"), ROOT / "CHANGELOG.md") if page.stem not in OTHER_PAGES]
    manual = " ".join(page.read_text() for page in pages)
    return set(re.findall(r"leaderlease\.dev/[a-z-]+|(?<=`)(?:[A-Z][a-z]+)+(?=[`=])", manual))


@pytest.mark.parametrize("folder", ["manifests/crd", "charts/leaderlease/files/crds"])
@pytest.mark.parametrize("name", ["leaderleases", "leaderquorums"])
def test_custom_resource_definitions_are_backward_compatible(folder: str, name: str) -> None:
    described = schemas.describe_definition(ROOT / folder / f"{name}.yaml")
    PROMISES.check("definitions", name, described, schemas.definition_lost)


def test_chart_accepts_the_values_file_of_the_latest_release(schema: Any, values: Any) -> None:
    PROMISES.check("values", "values", values, lambda old, _: schemas.refusals(schema, old, "values"))


def test_chart_schema_is_no_stricter_than_in_the_latest_release(schema: Any) -> None:
    PROMISES.check("values", "schema", schemas.describe_schema(schema), partial(schemas.narrowed, where="values"))


def test_chart_defaults_are_unchanged(values: Any) -> None:
    defaults = {name: value for name, value in flat(values).items() if value != {}}
    PROMISES.check("values", "defaults", defaults, changed("default of values."))


def test_names_of_alerts_and_recording_rules_are_backward_compatible() -> None:
    groups = yaml.safe_load((CHART / "files" / "rules.yaml").read_text())["groups"]
    names = {rule.get("alert") or rule["record"] for group in groups for rule in group["rules"]}
    PROMISES.check("words", "rules", sorted(names), missing)


@pytest.mark.parametrize("part", ["Node", "Sidecar", "Endpoint", "Operator"])
def test_documented_metrics_are_backward_compatible(part: str) -> None:
    """The test covers metrics that no other compatibility test scrapes, by reading them from the documentation.

    The tests in observability/ check that the documentation matches the code.
    """
    sections = re.split(r"^## (\w+)$", (ROOT / "docs" / "metrics.md").read_text(), flags=re.MULTILINE)
    rows = re.findall(r"^\| `(\w+)` \| (\w+) \|(.*?)\|", sections[sections.index(part) + 1], flags=re.MULTILINE)
    found = {name: {"type": kind, "labels": re.findall(r"\w+", labels)} for name, kind, labels in rows}
    PROMISES.check("metrics", f"documented {part}", found, metrics.lost)


def test_labels_annotations_and_conditions_of_the_latest_release_still_exist() -> None:
    words = set()
    for path in (ROOT / "operator").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                # The code writes a label as f"{GROUP}/name".
                words.add(f"leaderlease.dev{node.value}" if node.value.startswith("/") else node.value)
    if PROMISES.is_recording:
        words &= documented_words().union(PROMISES.known("words")["operator"])
    PROMISES.check("words", "operator", sorted(words), missing)
