"""Tests that the chart, images and documentation use the same version as the Python package."""

import re
import runpy
from pathlib import Path

import yaml

from leaderlease import __version__

ROOT = Path(__file__).parents[2]
outputs = runpy.run_path(str(ROOT / "hack" / "version.py"))["outputs"]


def test_version_strings_in_repository_match_package_version() -> None:
    assert list(outputs()) == [], "run make manifests"


def test_chart_and_image_versions_match_package_version() -> None:
    chart = yaml.safe_load((ROOT / "charts" / "leaderlease" / "Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)
    manifest = (ROOT / "manifests" / "install.yaml").read_text()
    assert set(re.findall(r"leaderlease/(?:agent|operator):([\w.]+)", manifest)) == {__version__}


def test_version_bump_replaces_every_copy_of_old_version() -> None:
    raised = outputs("99.0.0")
    for name in (
        "README.md",
        "Dockerfile",
        "charts/leaderlease/Chart.yaml",
        "examples/billing.yaml",
        "docs/install.md",
    ):
        assert "99.0.0" in raised[ROOT / name]
        assert __version__ not in raised[ROOT / name], name


def test_first_changelog_entry_matches_package_version() -> None:
    assert re.findall(r"^## (.*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0] == __version__
