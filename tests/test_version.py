"""Package, chart, images and manual have one version, which comes from the package."""

import re
import runpy
from pathlib import Path

import yaml

from leaderlease import __version__

ROOT = Path(__file__).parents[1]
outputs = runpy.run_path(str(ROOT / "hack" / "version.py"))["outputs"]


def test_every_copy_of_the_version_is_current() -> None:
    assert list(outputs()) == [], "run make manifests"


def test_chart_and_its_images_have_the_version_of_the_package() -> None:
    chart = yaml.safe_load((ROOT / "charts" / "leaderlease" / "Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)
    manifest = (ROOT / "manifests" / "install.yaml").read_text()
    assert set(re.findall(r"leaderlease/(?:agent|operator):([\w.]+)", manifest)) == {__version__}


def test_raising_the_version_leaves_no_copy_of_the_old_one() -> None:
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


def test_changelog_starts_with_the_version_of_the_package() -> None:
    assert re.findall(r"^## (.*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0] == __version__
