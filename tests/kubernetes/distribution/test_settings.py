"""The registries, versions, platforms, output folders and source trees that a release accepts."""

import shutil
import subprocess
from pathlib import Path

import pytest

import lock
from release import files, source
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


@pytest.mark.parametrize("name", ["install.yaml", "examples/mine.yaml"])
def test_a_file_that_the_last_release_did_not_write_is_not_deleted(tmp_path: Path, name: str) -> None:
    built, output = tmp_path / "built", tmp_path / "dist"
    (built / "examples").mkdir(parents=True)
    (built / "leaderlease-1.2.3.tgz").touch()
    files.deliver(built, output)
    (output / name).write_text("mine")
    with pytest.raises(ReleaseError, match=f"DIST: invalid value .* it holds '{name}'"):
        files.deliver(built, output)
    assert (output / name).read_text() == "mine"


def test_the_release_of_another_project_is_not_deleted(tmp_path: Path) -> None:
    (tmp_path / "other.tgz").touch()
    (tmp_path / "SHA256SUMS").write_text(f"{'0' * 64}  other.tgz\n")
    with pytest.raises(ReleaseError, match="DIST: invalid value"):
        files.require_replaceable(tmp_path)


def test_a_file_that_git_does_not_track_is_not_released(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    for name in ("values.yaml", "my-values.yaml"):
        (checkout / name).touch()
    tree = shutil.copytree(checkout, tmp_path / "copy")
    subprocess.run("git init --quiet && git add values.yaml", shell=True, cwd=checkout, check=True)
    with pytest.raises(ReleaseError, match=r"does not track: my-values\.yaml;"):
        source.require_tracked(tree, checkout)


def test_locks_for_other_ranges_are_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pyproject.toml").write_text((lock.ROOT / "pyproject.toml").read_text().replace("kopf>=", "kopf>=9"))
    monkeypatch.setattr(lock, "ROOT", tmp_path)
    with pytest.raises(ReleaseError, match=r"operator\.in does not match pyproject\.toml: run `make lock`"):
        source.require_current_locks()
