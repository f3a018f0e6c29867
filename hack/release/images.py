"""Builds the images of a release for each platform, and lists what they really contain."""

import contextlib
import json
import platform as this_machine
import secrets
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster import programs
from cluster.images import BUILD, buildah
from cluster.shell import INSTALL_TIMEOUT_S, run
from release.names import Release, ReleaseError

SYFT: Final = "syft=1.44.0"
MACHINES: Final = {"linux/amd64": "x86_64", "linux/arm64": "aarch64"}
"""The supported platforms, and the names that the kernel and QEMU have for them."""
BUILD_TIMEOUT_S: Final = 3_600.0
"""For one image. An emulated build is many times slower than a native one."""
EMULATORS: Final = Path("/proc/sys/fs/binfmt_misc")


@dataclass(frozen=True)
class Recipe:
    """How to build the images.

    Attributes:
        platforms: Keys of ``MACHINES``.
        base: The base image, or empty for the default of the Dockerfile.
        source_url: The address of the repository, or empty. GitHub links an image to its repository by this label.
        login: Options of buildah, for a base image in the registry of the release.
    """

    platforms: tuple[str, ...]
    base: str
    source_url: str
    login: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if not self.platforms or not set(self.platforms) <= MACHINES.keys():
            raise ReleaseError(
                f"PLATFORMS: invalid value {' '.join(self.platforms)!r}: must be one or both of {' '.join(MACHINES)}"
            )


def require_emulators(recipe: Recipe) -> None:
    """Refuse a platform whose programs this machine cannot run."""
    for platform in recipe.platforms:
        machine = MACHINES[platform]
        if machine != this_machine.machine() and not (EMULATORS / f"qemu-{machine}").exists():
            raise ReleaseError(
                f"cannot build for {platform}: no emulator is registered; run `make image-tools` as root, "
                "or leave the platform out of PLATFORMS"
            )


@contextlib.contextmanager
def new_index() -> Iterator[str]:
    """Yield the local name of an empty image index, which can hold one image for each platform."""
    name = f"localhost/release-{secrets.token_hex(8)}"
    buildah("manifest", "create", name)
    try:
        yield name
    finally:
        buildah("manifest", "rm", name)


def build(recipe: Recipe, tree: Path, target: str, platform: str, index: str) -> str:
    """Build one image, add it to an index, and return its ID."""
    with tempfile.NamedTemporaryFile("r") as id_file:
        buildah(
            *BUILD,
            *recipe.login,
            *(f"--target={target}", f"--platform={platform}", f"--iidfile={id_file.name}"),
            # Without the argument, buildah 1.28 takes the stage default-base for unused, and skips it.
            f"--build-arg=BASE={recipe.base or 'default-base'}",
            *([f"--label=org.opencontainers.image.source={recipe.source_url}"] if recipe.source_url else []),
            tree,
            timeout_s=BUILD_TIMEOUT_S,
        )
        image = id_file.read().removeprefix("sha256:")
    _require_runs(recipe, image, platform)
    buildah("manifest", "add", index, f"containers-storage:{image}")
    return image


def _require_runs(recipe: Recipe, image: str, platform: str) -> None:
    """Start a built image. If its base lacks the platform, buildah only warns, and uses another."""
    container = buildah("from", "--pull-never", image)
    try:
        inside = ("run", "--isolation=chroot", container)
        buildah(*inside, "leaderlease", "version")
        machine = buildah(*inside, "python3", "-c", "import platform; print(platform.machine())")
    finally:
        buildah("rm", container)
    if machine != MACHINES[platform]:
        raise ReleaseError(f"BASE: invalid value {recipe.base!r}: must exist for {platform}, but is for {machine}")


def scan(release: Release, target: str, image: str) -> str:
    """Return a CycloneDX document with all packages of a built image, including those of its operating system."""
    syft = programs.from_conda("syft", SYFT) / "bin" / "syft"
    with tempfile.TemporaryDirectory() as folder:
        buildah("push", "--quiet", "--disable-compression", image, f"oci:{folder}")
        text = run(
            *("env", "SYFT_CHECK_FOR_APP_UPDATE=false", "SYFT_FILE_METADATA_SELECTION=none"),
            *(syft, "scan", f"oci-dir:{folder}", "--output=cyclonedx-json@1.6"),
            *(f"--source-name={release.repository(target)}", f"--source-version={release.version}"),
            timeout_s=INSTALL_TIMEOUT_S,
        )
    return json.dumps(json.loads(text), indent=2) + "\n"
