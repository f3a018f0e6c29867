"""Tests that the chart, images and documentation use the same version as the Python package."""

import json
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
        "docs/libraries.md",
        "clients/java/pom.xml",
        "clients/node/package.json",
    ):
        assert "99.0.0" in raised[ROOT / name]
        assert __version__ not in raised[ROOT / name], name


def test_version_bump_changes_only_the_library_in_the_lock_of_npm() -> None:
    lock = json.loads(outputs("99.0.0")[ROOT / "clients" / "node" / "package-lock.json"])
    assert lock["version"] == "99.0.0"
    assert [name for name, package in lock["packages"].items() if package["version"] == "99.0.0"] == [""]


def test_first_changelog_entry_matches_package_version() -> None:
    assert re.findall(r"^## (.*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0] == __version__
