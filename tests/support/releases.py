"""Unpacks earlier LeaderLease versions from Git and runs them with the currently installed dependencies."""

import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import dataclass
from pathlib import Path

from support.prerequisites import require

ROOT = Path(__file__).parents[2]
CACHE = ROOT / "build" / "releases"
SETTINGS = ("LEADERLEASE_", "LEASE_", "POD_", "KUBE", "PYTHONPATH")
"""Prefixes of environment variables that would change a program's behaviour or the code that it imports."""


@dataclass(frozen=True)
class Release:
    """An earlier released version of LeaderLease.

    Attributes:
        name: Its name in the changelog.
        commit: The full ID of its commit.
        reported_version: The version that its ``leaderlease version`` prints.
    """

    name: str
    commit: str
    reported_version: str

    def __str__(self) -> str:
        return self.name


V0_1_0 = Release("0.1.0", commit="7d34f028eacb0a2d7195026ea463a9a86f8ffdf9", reported_version="0.1.0")
V0_1_1 = Release("0.1.1", commit="638d2a80370d5fdc5ae4fb3c55dd83d799f64139", reported_version="0.1.0")
V0_10_0 = Release("0.10.0", commit="9a926974c00a89bbbbfe80f8046eb4242d925fe1", reported_version="0.10.0")
V0_11_0 = Release("0.11.0", commit="497bdcb9f358a5d0229617b39a953231317765ac", reported_version="0.11.0")
V0_12_0 = Release("0.12.0", commit="6918a24b99d495ec35daf55dd869565c9e5ae8b8", reported_version="0.12.0")
V0_13_0 = Release("0.13.0", commit="be1f904320d189273d1bbfae30ba56d184189302", reported_version="0.13.0")
V0_14_0 = Release("0.14.0", commit="2ffbf3c5606229e82cf33e6bc83e295d5a2e6111", reported_version="0.14.0")
RELEASES = (V0_1_0, V0_1_1, V0_10_0, V0_11_0, V0_12_0, V0_13_0, V0_14_0)
"""All earlier releases, oldest first."""


@dataclass(frozen=True)
class Code:
    """The source tree of one version, ready to run.

    Attributes:
        root: The tree, with ``operator/``, ``charts/`` and ``docs/``.
    """

    root: Path

    @property
    def package(self) -> Path:
        """The folder from which ``leaderlease`` is imported."""
        return self.root / "operator" / "leaderlease"

    @property
    def python(self) -> list[str]:
        """The Python interpreter command. Its ``-P`` flag prevents imports from the current directory."""
        return [sys.executable, "-P"]

    @property
    def command(self) -> list[str]:
        """The ``leaderlease`` command. It runs this version only if used with :meth:`environment`."""
        return [*self.python, "-m", "leaderlease"]

    def environment(self, **variables: str) -> dict[str, str]:
        """Return the environment for running this version, without inherited variables that match ``SETTINGS``."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(SETTINGS)}
        # Python searches PYTHONPATH before the installed packages, and so before the editable install.
        return {**inherited, "PYTHONPATH": str(self.package.parent), **variables}


CURRENT = Code(ROOT)
"""The working tree."""


def unpack(release: Release, cache: Path = CACHE) -> Code:
    """Return the source tree of an earlier version, unpacking it on first use.

    Several processes may call this function concurrently. If the commit is unavailable, as in a shallow clone or an
    sdist, the calling test fails.
    """
    tree = cache / release.commit
    if not tree.exists():
        require(shutil.which("git"), "no git")
        require(_has_commit(release), f"no commit {release.commit[:7]} ({release}): run git fetch --unshallow")
        _extract(release, tree)
    return Code(tree)


def _has_commit(release: Release) -> bool:
    command = ["git", "cat-file", "-e", f"{release.commit}^{{commit}}"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode == 0


def _extract(release: Release, tree: Path) -> None:
    """Unpack a release into a temporary directory, then rename it so that other processes never see a partial tree."""
    archive = subprocess.run(["git", "archive", release.commit], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    tree.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=tree.parent) as scratch:
        unfinished = Path(scratch) / "tree"
        extract(archive, unfinished)
        try:
            unfinished.rename(tree)
        except OSError:
            # If the tree exists now, another process was faster.
            if not tree.exists():
                raise


def extract(archive: bytes, folder: Path) -> None:
    """Unpack a tar archive of this repository, compressed or not."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(folder)
