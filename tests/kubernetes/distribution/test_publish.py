"""``make publish`` for both platforms, against a real registry on loopback that requires TLS and a password."""

import contextlib
import json
import os
import platform
import re
import shutil
import ssl
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trustme
import yaml

from cluster import images, programs
from cluster.shell import run
from leaderlease import __version__
from release import source
from release.images import EMULATORS, MACHINES, Recipe, build, new_index, scan
from release.locks import locked
from release.names import TARGETS, Release, ReleaseError
from support.certificates import issue_files
from support.make import make
from support.manual import ROOT
from support.prerequisites import require
from support.program import Program, free_ports
from support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2_400)]

USER, PASSWORD = "tester", "only-for-this-test"
PASSWORD_HASH = "$2b$04$7v4oy9e4e8nK10u0hFl8lOikpa71leYe7NG1WN3DhPhDvNOKfmu/q"
LOGIN = {"REGISTRY_USER": USER, "REGISTRY_PASSWORD": PASSWORD}
VERSION = f"{__version__}-rc.1"
SOURCE_URL = "https://example.com/team/leaderlease"
NATIVE = next((name for name, machine in MACHINES.items() if machine == platform.machine()), "")


@dataclass(frozen=True)
class Registry:
    host: str
    folder: Path

    @property
    def release(self) -> Release:
        return Release(f"{self.host}/team", VERSION)

    def get(self, path: str) -> bytes:
        headers = {
            "Authorization": f"Basic {b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}",
            "Accept": "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json",
        }
        request = urllib.request.Request(f"https://{self.host}/v2/team/{path}", headers=headers)
        with urllib.request.urlopen(request, context=ssl.create_default_context()) as response:
            return response.read()

    def publish(self, login: dict[str, str], *, fails: bool = False) -> str:
        settings = (f"REGISTRY={self.host}/Team", f"VERSION=v{VERSION}", f"SOURCE_URL={SOURCE_URL}")
        places = (f"BASE={self.host}/base:1", f"DIST={self.folder}/dist")
        return make("publish", *settings, *places, environ=login, fails=fails)

    def package_list(self, target: str, name: str) -> str:
        return (self.folder / "dist" / self.release.package_list(target, name)).read_text()


@pytest.fixture(scope="module")
def registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Registry]:
    require(os.geteuid() == 0 and shutil.which("helm"), "not root, or no helm")
    require(any(EMULATORS.glob("qemu-*")), "no emulator (make image-tools)")
    programs.install_system_packages()
    folder = tmp_path_factory.mktemp("registry")
    host = f"127.0.0.1:{free_ports(1)[0]}"
    certificate, key, authority = issue_files(trustme.CA(), folder)
    (folder / "users").write_text(f"{USER}:{PASSWORD_HASH}\n")
    (folder / "trusted").write_text(Path(images.TRUSTED).read_text() + authority.read_text())
    settings = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": f"{folder}/data"}},
        "http": {"addr": host, "tls": {"certificate": str(certificate), "key": str(key)}},
        "auth": {"htpasswd": {"realm": "test", "path": f"{folder}/users"}},
    }
    (folder / "config.yaml").write_text(yaml.safe_dump(settings))
    server = Program("registry", folder / "log")
    program = programs.from_debian("registry", "docker-registry") / "docker-registry"
    server.launch([str(program), "serve", f"{folder}/config.yaml"])
    try:
        until("the registry listens", lambda: "listening on" in server.output)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("SSL_CERT_FILE", f"{folder}/trusted")
            yield Registry(host, folder)
    finally:
        server.kill()


@pytest.fixture(scope="module")
def published(registry: Registry) -> Registry:
    with new_index() as index:
        for name in MACHINES:
            base = images.base("" if name == NATIVE else name.removeprefix("linux/"))
            images.buildah("manifest", "add", index, f"containers-storage:{base}")
        address = f"docker://{registry.host}/base:1"
        images.buildah("manifest", "push", "--all", f"--creds={USER}:{PASSWORD}", index, address)
    assert PASSWORD not in registry.publish(LOGIN)
    return registry


@contextlib.contextmanager
def pulled(image: str, name: str) -> Iterator[str]:
    container = images.buildah("from", "--pull-always", f"--creds={USER}:{PASSWORD}", f"--platform={name}", image)
    try:
        yield container
    finally:
        images.buildah("rm", container)


def packages(document: str, kind: str) -> dict[str, str]:
    components: list[Any] = json.loads(document)["components"]
    return {one["name"]: one["version"] for one in components if one.get("purl", "").startswith(f"pkg:{kind}/")}


@pytest.mark.parametrize(
    ("login", "message"),
    [
        ({}, "credential"),
        ({"REGISTRY_USER": USER}, "set both or neither"),
        ({**LOGIN, "REGISTRY_PASSWORD": "a-wrong-secret"}, "invalid username/password"),
    ],
)
def test_a_wrong_login_is_refused_before_the_build(registry: Registry, login: dict[str, str], message: str) -> None:
    output = registry.publish(login, fails=True)
    assert message in output
    assert "a-wrong-secret" not in output
    assert "building" not in output


@pytest.mark.parametrize("name", MACHINES)
@pytest.mark.parametrize("target", TARGETS)
def test_a_published_image_runs_on_its_platform(published: Registry, target: str, name: str) -> None:
    module = "leaderlease.cli.node, leaderlease.node.node" if target == "agent" else "leaderlease.controller.manager"
    code = f"import platform, uvloop, {module}; print(platform.machine(), leaderlease.__version__)"
    with pulled(published.release.image(target), name) as container:
        printed = images.buildah("run", "--isolation=chroot", container, "python3", "-c", code)
        labels = json.loads(images.buildah("inspect", container))["OCIv1"]["config"]["Labels"]
    assert printed.split() == [MACHINES[name], VERSION]
    assert labels["org.opencontainers.image.version"] == VERSION
    assert labels["org.opencontainers.image.source"] == SOURCE_URL


@pytest.mark.parametrize("name", MACHINES)
@pytest.mark.parametrize("target", TARGETS)
def test_a_package_list_has_the_locked_and_the_system_packages(published: Registry, target: str, name: str) -> None:
    document = published.package_list(target, name)
    wanted = locked(ROOT / "requirements" / f"{target}.txt", f"{images.PYTHON}.0")
    found = packages(document, "pypi")
    assert found.pop("pip"), "the base image has it"
    assert found == {**wanted, "leaderlease": VERSION}
    assert "libssl3" in packages(document, "deb")
    assert f"arch={name.removeprefix('linux/')}" in document


@pytest.mark.parametrize("target", TARGETS)
def test_a_second_build_without_a_cache_has_the_same_packages(published: Registry, target: str, tmp_path: Path) -> None:
    (sdist,) = published.folder.glob("dist/leaderlease-*.tar.gz")
    run("tar", "--extract", "--strip-components=1", "--file", sdist, cwd=tmp_path)
    image = f"localhost/second-{target}"
    options = ("--no-cache", f"--build-arg=BASE={images.base()}", f"--target={target}", f"--tag={image}")
    images.buildah(*images.BUILD, *options, tmp_path)
    first, second = published.package_list(target, NATIVE), scan(published.release, target, image)
    images.buildah("rmi", image)
    for kind in ("pypi", "deb"):
        assert packages(second, kind) == packages(first, kind)


def test_a_build_without_a_base_uses_the_image_in_the_dockerfile(registry: Registry, tmp_path: Path) -> None:
    tree = source.copy(registry.release, tmp_path)
    dockerfile = tree / "Dockerfile"
    dockerfile.write_text(re.sub(r"\S+(?= AS default-base)", images.base(), dockerfile.read_text()))
    with new_index() as index:
        image = build(Recipe((NATIVE,), base="", source_url=""), tree, "agent", NATIVE, index)
    assert "leaderlease" in packages(scan(registry.release, "agent", image), "pypi")


def test_a_base_that_lacks_the_platform_is_refused(registry: Registry, tmp_path: Path) -> None:
    (other,) = MACHINES.keys() - {NATIVE}
    base, login = f"{registry.host}/one-platform:1", f"--creds={USER}:{PASSWORD}"
    images.buildah("push", login, images.base(), f"docker://{base}")
    with new_index() as index, pytest.raises(ReleaseError, match=f"BASE: invalid value .*: must exist for {other}"):
        build(Recipe((other,), base, "", (login,)), source.copy(registry.release, tmp_path), "agent", other, index)


def test_the_published_chart_is_the_one_with_the_checksum(published: Registry) -> None:
    (layer,) = json.loads(published.get(f"leaderlease/manifests/{VERSION}"))["layers"]
    line = f"{layer['digest'].removeprefix('sha256:')}  {published.release.chart_file}"
    assert line in (published.folder / "dist" / "SHA256SUMS").read_text().splitlines()


def test_a_published_version_is_not_overwritten(published: Registry) -> None:
    before = published.get(f"leaderlease-agent/manifests/{VERSION}")
    assert "has it already" in published.publish(LOGIN, fails=True)
    assert published.get(f"leaderlease-agent/manifests/{VERSION}") == before
