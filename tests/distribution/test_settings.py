"""The registries, versions, platforms and output folders that a release accepts."""

from pathlib import Path

import pytest

from release import files
from release.images import Recipe
from release.names import Release, ReleaseError


@pytest.mark.parametrize("registry", ["localhost", "host:5000", "10.0.0.1:5000/a", "example.com/a--b/c_d.e"])
def test_a_registry_is_a_host_with_an_optional_path(registry: str) -> None:
    assert Release.parse(registry, "1.2.3").image("agent") == f"{registry}/leaderlease-agent:1.2.3"


def test_an_account_name_and_a_git_tag_are_accepted_as_github_writes_them() -> None:
    assert Release.parse("example.com/MyTeam/", "v1.2.3-rc.1") == Release("example.com/myteam", "1.2.3-rc.1")


@pytest.mark.parametrize(
    "registry", ["", "team", "https://example.com", "example.com/a b", "example.com/a:1", "example.com/" + "a" * 240]
)
def test_an_invalid_registry_is_refused(registry: str) -> None:
    with pytest.raises(ReleaseError, match=f"REGISTRY: invalid value '{registry}': must be a host"):
        Release.parse(registry, "1.2.3")


def test_a_password_in_the_registry_is_not_shown() -> None:
    with pytest.raises(ReleaseError, match=r"invalid value '\*\*\*@example.com'"):
        Release.parse("me:pass@word@example.com", "1.2.3")


@pytest.mark.parametrize("version", ["latest", "1.2", "01.2.3", "1.2.3+build", "1.2.3rc1", "1.2.3-mine.1"])
def test_an_invalid_version_is_refused(version: str) -> None:
    with pytest.raises(ReleaseError, match=r"VERSION: invalid value .*: must be like 1\.2\.3"):
        Release.parse("example.com", version)


@pytest.mark.parametrize("platforms", [(), ("amd64",), ("linux/amd64", "linux/s390x")])
def test_an_unknown_platform_is_refused(platforms: tuple[str, ...]) -> None:
    with pytest.raises(ReleaseError, match=r"PLATFORMS: invalid value .* linux/amd64 linux/arm64"):
        Recipe(platforms, base="", source_url="")


@pytest.mark.parametrize("names", [("install.yaml",), ("notes.txt", "SHA256SUMS")])
def test_a_folder_with_other_files_is_not_replaced(tmp_path: Path, names: tuple[str, ...]) -> None:
    for name in names:
        (tmp_path / name).write_text("mine")
    with pytest.raises(ReleaseError, match=f"DIST: invalid value .* it holds '{names[0]}'"):
        files.deliver(tmp_path / "new", tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == dict.fromkeys(names, "mine")
