"""The programs of the cluster: their versions, and their installation from packages into a cache."""

import contextlib
import fcntl
import hashlib
import os
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster.shell import INSTALL_TIMEOUT_S, ClusterError, run, say, system_path

CACHE_VARIABLE: Final = "E2E_CACHE"


@dataclass(frozen=True)
class Versions:
    """A release of Kubernetes, and the release of Helm that is tested with it."""

    kubernetes: str
    helm: str


VERSIONS: Final = {
    "1.34": Versions(kubernetes="1.34.3", helm="4.2.0"),
    "1.29": Versions(kubernetes="1.29.4", helm="3.19.0"),
}
DEFAULT_VERSION: Final = "1.34"
ETCD: Final = "etcd=3.4.16"
POD_PACKAGES: Final = ("runc=1.4.1", "cni-plugins=1.3.0", "coredns=1.8.4")
UNPACKED_PACKAGES: Final = ("containerd", "catatonit")
"""Of the distribution, whose release fixes their versions: containerd is 1.6.20 in Debian 12.

They are only unpacked. An installed containerd would start a service and conflict with Docker's packages.
"""
SYSTEM_PACKAGES: Final = {
    "buildah": "buildah",
    "conntrack": "conntrack",
    "debootstrap": "debootstrap",
    "ip": "iproute2",
    "iptables": "iptables",
    "openssl": "openssl",
    "unshare": "util-linux",
}
"""Program -> the package that is installed if the program is missing."""


def cache() -> Path:
    """Return the folder for everything that outlives a cluster."""
    return Path(os.environ.get(CACHE_VARIABLE) or Path.home() / ".cache" / "leaderlease-cluster").resolve()


@contextlib.contextmanager
def _locked(name: str) -> Iterator[None]:
    cache().mkdir(parents=True, exist_ok=True)
    with (cache() / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def cached(name: str, recipe: object, make: Callable[[Path], object]) -> Path:
    """Return a folder of the cache, which ``make`` creates once for each recipe. An interrupted attempt is repeated."""
    folder = cache() / f"{name}-{hashlib.sha256(repr(recipe).encode()).hexdigest()[:8]}"
    with _locked(folder.name):
        if not (folder / ".complete").exists():
            say(f"installing {name} in {folder}")
            if folder.exists():
                shutil.rmtree(folder)
            make(folder)
            (folder / ".complete").touch()
    return folder


def from_conda(name: str, *packages: str) -> Path:
    """Return a folder of the cache with these packages of conda-forge."""

    def install(folder: Path) -> None:
        program = next(filter(shutil.which, ("micromamba", "mamba", "conda")), None)
        if program is None:
            raise ClusterError(f"cannot install {name}: install micromamba, mamba or conda, and put it on PATH")
        options = ("--quiet", "--yes", "--override-channels", "--channel", "conda-forge")
        run(program, "create", *options, "--prefix", folder, *packages, timeout_s=INSTALL_TIMEOUT_S)

    return cached(name, packages, install)


def helm(version: str) -> Path:
    """Return the folder that holds helm."""
    release = VERSIONS[version].helm
    return from_conda(f"helm-{release}", f"kubernetes-helm={release}") / "bin"


def kubernetes(version: str) -> Path:
    """Return the folder that holds etcd, kubectl and the daemons of Kubernetes."""
    release = VERSIONS[version].kubernetes
    packages = (f"kubernetes-{part}={release}" for part in ("server", "node", "client"))
    return from_conda(f"kubernetes-{release}", *packages, ETCD) / "bin"


def pod_programs() -> Path:
    """Return the folder that holds bin/runc, bin/coredns and lib/cni."""
    return from_conda("pods", *POD_PACKAGES)


def unpacked() -> Path:
    """Return the folder that holds containerd, ctr and catatonit."""
    return from_debian("containerd", *UNPACKED_PACKAGES)


def from_debian(name: str, *packages: str) -> Path:
    """Return a folder of the cache with the programs of these packages, which are unpacked and not installed."""

    def unpack(folder: Path) -> None:
        folder.mkdir()
        try:
            _apt("download", *packages, cwd=folder)
        except ClusterError:  # the package lists are missing or old
            _apt("update")
            _apt("download", *packages, cwd=folder)
        for package in folder.glob("*.deb"):
            run("dpkg", "--extract", package, folder)
            package.unlink()

    return cached(name, packages, unpack) / "usr" / "bin"


def install_system_packages() -> None:
    """Install the programs that the driver expects on PATH."""
    missing = [package for name, package in SYSTEM_PACKAGES.items() if not shutil.which(name, path=system_path())]
    if missing:
        say(f"installing {', '.join(missing)} with apt-get")
        _apt("update")
        _apt("install", "--yes", "--no-install-recommends", *missing)


def _apt(*arguments: str, cwd: Path | None = None) -> None:
    if not shutil.which("apt-get"):
        raise ClusterError("the cluster needs Debian or Ubuntu: apt-get is missing")
    run("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq", *arguments, cwd=cwd, timeout_s=INSTALL_TIMEOUT_S)
