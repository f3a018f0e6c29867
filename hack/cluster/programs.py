"""The programs of the cluster: their versions, and their installation into a cache."""

import contextlib
import fcntl
import hashlib
import os
import shutil
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster.shell import INSTALL_TIMEOUT_S, ClusterError, run, say, system_path

CACHE_VARIABLE: Final = "E2E_CACHE"


@dataclass(frozen=True)
class Versions:
    """A release of Kubernetes, and the release of Helm that is tested with it.

    Attributes:
        is_packaged: Whether conda-forge has this Kubernetes. If not, only ``GO_PROGRAMS`` are built from source.
    """

    kubernetes: str
    helm: str
    is_packaged: bool = True


VERSIONS: Final = {
    "1.37": Versions(kubernetes="1.37.2", helm="4.2.0", is_packaged=False),
    "1.34": Versions(kubernetes="1.34.3", helm="4.2.0"),
    "1.29": Versions(kubernetes="1.29.4", helm="3.19.0"),
}
DEFAULT_VERSION: Final = "1.34"
ETCD: Final = "etcd=3.4.16"
GO_MODULE: Final = Path(__file__).parents[2] / "bench" / "peers" / "load"
"""Its go.mod and go.sum pin the source of ``GO_PROGRAMS``. The benchmarks use the same etcd and API server."""
GO_PROGRAMS: Final = {
    "etcd": "go.etcd.io/etcd/server/v3",
    "kube-apiserver": "k8s.io/kubernetes/cmd/kube-apiserver",
    "kube-scheduler": "k8s.io/kubernetes/cmd/kube-scheduler",
    "kubectl": "k8s.io/kubernetes/cmd/kubectl",
}
"""What the tests in tests/kubernetes run."""
GO_BUILD_TIMEOUT_S: Final = 3_600.0
"""For one program, on a busy machine."""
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
    "strip": "binutils",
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


def conda_install(name: str, folder: Path, *arguments: str) -> None:
    """Install packages of conda-forge in a new folder."""
    program = next(filter(shutil.which, ("micromamba", "mamba", "conda")), None)
    if program is None:
        raise ClusterError(f"cannot install {name}: install micromamba, mamba or conda, and put it on PATH")
    options = ("--quiet", "--yes", "--override-channels", "--channel", "conda-forge")
    run(program, "create", *options, "--prefix", folder, *arguments, timeout_s=INSTALL_TIMEOUT_S)


def from_conda(name: str, *packages: str) -> Path:
    """Return a folder of the cache with these packages of conda-forge."""
    return cached(name, packages, lambda folder: conda_install(name, folder, *packages))


def helm(version: str) -> Path:
    """Return the folder that holds helm."""
    release = VERSIONS[version].helm
    return from_conda(f"helm-{release}", f"kubernetes-helm={release}") / "bin"


def kubernetes(version: str) -> Path:
    """Return the folder that holds etcd, kubectl and the daemons of Kubernetes."""
    release = VERSIONS[version].kubernetes
    if not VERSIONS[version].is_packaged:
        return _kubernetes_from_source(release)
    packages = (f"kubernetes-{part}={release}" for part in ("server", "node", "client"))
    return from_conda(f"kubernetes-{release}", *packages, ETCD) / "bin"


def _kubernetes_from_source(release: str) -> Path:
    # Without these variables, the programs would report the version v0.0.0.
    major, minor, _ = release.split(".")
    stamps = " ".join(
        f"-X k8s.io/{package}/version.{name}={value}"
        for package in ("component-base", "client-go/pkg")
        for name, value in (("gitVersion", f"v{release}"), ("gitMajor", major), ("gitMinor", minor))
    )
    options = ("-mod=readonly", "-buildvcs=false", "-trimpath", "-gcflags=all=-dwarf=false", f"-ldflags=-s {stamps}")

    def build(folder: Path) -> None:
        go = ("env", "CGO_ENABLED=0", "go")
        for name, package in GO_PROGRAMS.items():
            say(f"building {name} from source, which can take several minutes")
            run(*go, "build", *options, "-o", folder / name, package, cwd=GO_MODULE, timeout_s=GO_BUILD_TIMEOUT_S)

    pins = [(GO_MODULE / name).read_text() for name in ("go.mod", "go.sum")]
    return cached(f"kubernetes-{release}", (GO_PROGRAMS, options, pins), build)


def require_kubelet(version: str) -> None:
    """Refuse a version whose programs cannot run pods."""
    if not VERSIONS[version].is_packaged:
        packaged = " or ".join(name for name, versions in VERSIONS.items() if versions.is_packaged)
        raise ClusterError(
            f"KUBERNETES: invalid value {version!r}: must be {packaged} for the test cluster, because conda-forge has "
            f"no kubelet {version}; `make test TESTS=tests/kubernetes KUBERNETES={version}` needs none"
        )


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


def install_system_packages(packages: Mapping[str, str] = SYSTEM_PACKAGES) -> None:
    """Install the programs that the driver expects on PATH."""
    missing = [package for name, package in packages.items() if not shutil.which(name, path=system_path())]
    if missing:
        say(f"installing {', '.join(missing)} with apt-get")
        _apt("update")
        _apt("install", "--yes", "--no-install-recommends", *missing)


def _apt(*arguments: str, cwd: Path | None = None) -> None:
    if not shutil.which("apt-get"):
        raise ClusterError("the cluster needs Debian or Ubuntu: apt-get is missing")
    run("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq", *arguments, cwd=cwd, timeout_s=INSTALL_TIMEOUT_S)
