"""Installs the libraries from a clone with the commands of docs/libraries.md, and runs the page's first programs."""

import shutil
from pathlib import Path

import pytest

from support.installed_libraries import LANGUAGES, check_installation
from support.manual import DOCS, ROOT


@pytest.mark.parametrize("language", LANGUAGES)
def test_library_from_a_clone_leads_in_a_new_project(tmp_path: Path, language: str) -> None:
    clone = tmp_path / "clone"
    shutil.copytree(ROOT / "clients", clone / "clients", ignore=shutil.ignore_patterns("node_modules", "target"))
    check_installation(language, DOCS / "libraries.md", "LEADERLEASE", clone)


@pytest.mark.parametrize("language", LANGUAGES)
def test_library_has_the_license_of_the_project(language: str) -> None:
    assert (ROOT / "clients" / language / "LICENSE").read_text() == (ROOT / "LICENSE").read_text()
