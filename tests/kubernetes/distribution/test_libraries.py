"""Installs the libraries from the files of a pre-release, with the commands in the manual of that release."""

import shutil
from pathlib import Path

import pytest

from release import libraries, source
from release.names import Release
from support.installed_libraries import LANGUAGES, check_installation
from support.prerequisites import require
from support.tables import first_in_ci

RELEASE = Release("registry.example.com", "9.8.7-rc.1")


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """The page and the packages, without the other files of ``make dist``, which take longer."""
    require(shutil.which("helm"), "no helm")
    tree, folder = source.copy(RELEASE, tmp_path_factory.mktemp("scratch")), tmp_path_factory.mktemp("dist")
    libraries.write(RELEASE, tree, folder)
    return tree / "docs" / "libraries.md", folder


@pytest.mark.parametrize("language", first_in_ci(LANGUAGES))
def test_library_from_a_release_leads_in_a_new_project(built: tuple[Path, Path], language: str) -> None:
    page, folder = built
    check_installation(language, page, "RELEASE", folder)
