"""The files that ``make dist`` writes, for a version that is not that of the checkout."""

import json
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml
from cyclonedx.schema import SchemaVersion

from leaderlease import __version__
from support.helm import KUBE_VERSION
from support.make import make
from support.prerequisites import require

pytestmark = pytest.mark.slow

REGISTRY = "registry.example.com:5000/leaderlease"
VERSION = "9.8.7-rc.1"
CHART = f"leaderlease-{VERSION}.tgz"
WHEEL = "leaderlease-9.8.7rc1-py3-none-any.whl"
AGENT, OPERATOR = (f"{REGISTRY}/leaderlease-{target}:{VERSION}" for target in ("agent", "operator"))


def run(*command: str | Path, cwd: Path) -> str:
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def images_in(text: str) -> set[str]:
    return set(re.findall(r'(?:\bimage|INJECT_IMAGE, value): "?([\w.:/@-]+)', text))


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    require(shutil.which("helm"), "no helm")
    folder = tmp_path_factory.mktemp("release") / "with a space"
    folder.mkdir()
    (folder / "leaderlease-0.1.0.tar.gz").touch()
    make("dist", f"REGISTRY={REGISTRY}", f"VERSION=v{VERSION}", f"DIST={folder}")
    return folder


def test_the_folder_holds_the_whole_release_and_no_earlier_one(dist: Path) -> None:
    assert {path.name for path in dist.iterdir()} == {
        *(WHEEL, "leaderlease-9.8.7rc1.tar.gz", CHART, "install.yaml", "fix-owner.yaml", "seal-policy.yaml"),
        *(f"leaderlease-agent-{VERSION}.cdx.json", f"leaderlease-operator-{VERSION}.cdx.json"),
        *(f"leaderlease-go-{VERSION}.tar.gz", f"leaderlease-node-{VERSION}.tgz"),
        *(f"leaderlease-java-{VERSION}.jar", f"leaderlease-java-{VERSION}.pom"),
        *("examples", "examples.tar.gz", "release-notes.md", "SHA256SUMS"),
    }


def test_the_checksums_cover_every_file_of_a_download(dist: Path, tmp_path: Path) -> None:
    download = shutil.copytree(dist, tmp_path / "download", ignore=shutil.ignore_patterns("examples"))
    run("tar", "xf", "examples.tar.gz", cwd=download)
    checked = re.findall(r"(.*): OK", run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=download))
    assert {dist / name for name in (*checked, "SHA256SUMS")} == set(filter(Path.is_file, dist.rglob("*")))


def test_a_second_run_with_the_settings_in_the_environment_writes_the_same_bytes(dist: Path) -> None:
    before = (dist / "SHA256SUMS").read_text()
    make("dist", environ={"REGISTRY": REGISTRY, "VERSION": VERSION, "DIST": str(dist)})
    assert (dist / "SHA256SUMS").read_text() == before


def test_the_wheel_has_the_new_version_and_the_checkout_keeps_its_own(dist: Path, tmp_path: Path) -> None:
    command = (sys.executable, "-m", "leaderlease", "version", "-o", "name")
    assert run(*command, cwd=tmp_path).strip() == __version__
    with zipfile.ZipFile(dist / WHEEL) as wheel:
        wheel.extractall(tmp_path)
    assert run(*command, cwd=tmp_path).strip() == VERSION


@pytest.mark.parametrize("options", [(), ("--set", "images=null")])
def test_the_chart_uses_only_images_of_the_registry(dist: Path, options: tuple[str, ...]) -> None:
    text = run("helm", "template", CHART, "--kube-version", KUBE_VERSION, *options, cwd=dist)
    assert images_in(text) == {AGENT, OPERATOR}


def test_the_manifests_and_examples_use_only_images_of_the_registry(dist: Path) -> None:
    assert images_in((dist / "install.yaml").read_text()) == {AGENT, OPERATOR}
    for path in (dist / "fix-owner.yaml", *dist.glob("examples/*.yaml")):
        assert images_in(path.read_text()) == {"redis:8" if path.name == "singleton.yaml" else AGENT}, path


def test_the_go_example_builds_without_the_clone_and_without_a_registry(dist: Path, tmp_path: Path) -> None:
    run("tar", "xf", dist / "examples.tar.gz", cwd=tmp_path)
    run("env", "GOPROXY=off", "go", "build", "-buildvcs=false", "-o", "app", ".", cwd=tmp_path / "examples" / "go")


def test_only_the_sdist_has_the_source_of_the_libraries_and_none_of_their_build_output(dist: Path) -> None:
    with tarfile.open(dist / "leaderlease-9.8.7rc1.tar.gz") as sdist, zipfile.ZipFile(dist / WHEEL) as wheel:
        assert "leaderlease-9.8.7rc1/clients/java/pom.xml" in sdist.getnames()
        assert not [name for name in sdist.getnames() if "/node_modules/" in name or "/target/" in name]
        assert not [name for name in wheel.namelist() if "clients/" in name]


def test_the_manifest_begins_with_the_namespace_and_the_resource_definitions(dist: Path) -> None:
    kinds = [body["kind"] for body in yaml.safe_load_all((dist / "install.yaml").read_text())]
    assert kinds[:3] == ["Namespace", "CustomResourceDefinition", "CustomResourceDefinition"]


def test_the_chart_has_a_license_and_a_readme_that_installs_from_the_registry(dist: Path) -> None:
    readme = run("helm", "show", "readme", CHART, cwd=dist)
    assert f"helm install leaderlease oci://{REGISTRY}/leaderlease --version {VERSION} " in readme
    assert not re.search("charts/leaderlease|leaderlease/(agent|operator)", readme)
    with tarfile.open(dist / CHART) as chart:
        assert "leaderlease/LICENSE" in chart.getnames()


def test_the_chart_has_the_helm_plugin_of_its_version(dist: Path, tmp_path: Path) -> None:
    run("tar", "xf", dist / CHART, cwd=tmp_path)
    assert yaml.safe_load((tmp_path / "leaderlease/post-renderer/plugin.yaml").read_text())["version"] == VERSION


@pytest.mark.parametrize("target", ["agent", "operator"])
def test_a_package_list_is_valid_cyclonedx(dist: Path, target: str) -> None:
    from cyclonedx.validation.json import JsonStrictValidator  # slow to import, and `make test` collects this file

    text = (dist / f"leaderlease-{target}-{VERSION}.cdx.json").read_text()
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(text) is None
    versions = {one["name"]: one["version"] for one in json.loads(text)["components"]}
    assert versions["leaderlease"] == VERSION
    assert ("kopf" in versions) == (target == "operator")


def test_a_missing_registry_is_refused_and_the_last_release_stays(dist: Path) -> None:
    assert "REGISTRY: invalid value ''" in make("dist", f"DIST={dist}", fails=True)
    assert (dist / CHART).exists()


def test_a_version_that_the_source_does_not_have_is_not_published(dist: Path) -> None:
    output = make("publish", "REGISTRY=localhost:1", f"VERSION={VERSION}", f"DIST={dist}", fails=True)
    assert f"VERSION: invalid value '{VERSION}': must be {__version__}" in output
