"""Container images, built without a registry. They are kept in the cache, apart from the user's own."""

import shutil
from pathlib import Path
from typing import Final

from cluster import programs
from cluster.shell import INSTALL_TIMEOUT_S, run

PAUSE: Final = "localhost/pause:1"
BASE: Final = "localhost/python-base:bookworm"
BASE_RECIPE: Final = ("--variant=minbase", "--include=ca-certificates,tini", "bookworm")
PYTHON: Final = "3.15"
"""The version of the Dockerfile's own base image. Debian 12 has only 3.11, so it comes from conda-forge."""
STRIPPED: Final = (f"bin/python{PYTHON}", "lib/python*/lib-dynload/*.so", "lib/lib*.so.*")
"""These have no debug symbols in the Dockerfile's own base image. With them, a singleton's pod copies twice as much."""
CONDA_PLATFORMS: Final = {"amd64": "linux-64", "arm64": "linux-aarch64"}
TRUSTED: Final = "/etc/ssl/certs/ca-certificates.crt"
"""A build trusts the same CAs as this machine, so that it reaches the same package index."""
BUILD: Final = (
    "bud",
    "--quiet",
    "--layers",
    "--network=host",
    "--isolation=chroot",
    f"--volume={TRUSTED}:{TRUSTED}:ro",
)


def buildah(*arguments: str | Path, stdin: str = "", timeout_s: float = INSTALL_TIMEOUT_S) -> str:
    """Run buildah on the images in the cache, and return its output."""
    store = programs.cache() / "images"
    where = ("--root", store / "root", "--runroot", store / "run")
    return run("buildah", *where, *arguments, stdin=stdin, timeout_s=timeout_s).strip()


def from_folder(root: Path, name: str, *settings: str) -> None:
    """Make an image of a folder with these options of ``buildah config``, and remove the folder."""
    container = buildah("from", "scratch")
    buildah("copy", "--quiet", container, root, "/")
    buildah("config", *settings, container)
    buildah("commit", "--quiet", "--rm", container, name)
    shutil.rmtree(root)


def save(name: str, archive: Path) -> None:
    """Write an image to a file that containerd can import."""
    buildah("push", "--quiet", "--disable-compression", name, f"oci-archive:{archive}:{name}")


def pause_archive() -> Path:
    """Return the file with the image that holds the namespaces of each pod."""
    entrypoint = '["/catatonit", "-P"]'

    def make(folder: Path) -> None:
        (folder / "root").mkdir(parents=True)
        shutil.copy(programs.unpacked() / "catatonit", folder / "root")
        from_folder(folder / "root", PAUSE, "--entrypoint", entrypoint)
        save(PAUSE, folder / "pause.tar")

    return programs.cached("images/pause", entrypoint, make) / "pause.tar"


def base(architecture: str = "") -> str:
    """Return the name of an image of Debian with Python, for this machine or for ``amd64`` or ``arm64``."""
    name = f"{BASE}-{architecture}" if architecture else BASE
    options = [f"--arch={architecture}"] if architecture else []
    recipe = (*options, *BASE_RECIPE)

    def make(folder: Path) -> None:
        root = folder / "root"
        root.mkdir(parents=True)
        # With mounts of its own, an interrupted debootstrap leaves no /proc or /sys in the cache.
        run("unshare", "--mount", "debootstrap", *recipe, root, timeout_s=INSTALL_TIMEOUT_S)
        for downloads in ("var/cache/apt/archives", "var/lib/apt/lists"):
            shutil.rmtree(root / downloads)
            (root / downloads / "partial").mkdir(parents=True)
        platform = [f"--platform={CONDA_PLATFORMS[architecture]}"] if architecture else []
        programs.conda_install("Python", root / "opt/python", *platform, f"python={PYTHON}")
        if not architecture:
            _strip(root / "opt/python")
        (root / "usr/local/bin/python3").symlink_to("/opt/python/bin/python3")
        # Its OpenSSL would look for the CAs in the folder where it was installed.
        from_folder(root, name, f"--env=SSL_CERT_FILE={TRUSTED}", *options)

    programs.cached("images/base", (recipe, PYTHON, STRIPPED), make)
    return name


def _strip(prefix: Path) -> None:
    for path in [path for pattern in STRIPPED for path in prefix.glob(pattern) if not path.is_symlink()]:
        # In place, this would also change the file in conda's cache, which is a hard link.
        stripped = path.with_name("stripped")
        run("strip", "-o", stripped, path)
        stripped.replace(path)


def build(context: Path, name: str, *, target: str | None, dockerfile: Path | None) -> None:
    """Build an image from a Dockerfile. Its argument BASE gets Debian with Python."""
    buildah(
        *BUILD,
        f"--build-arg=BASE={base()}",
        f"--tag={name}",
        *([f"--target={target}"] if target else []),
        *([f"--file={dockerfile}"] if dockerfile else []),
        context,
    )
