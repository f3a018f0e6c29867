"""A private copy of the source tree with the version and the registry of a release. The checkout is never changed."""

import re
import sys
from pathlib import Path
from typing import Final

import lock
from cluster.shell import run
from release.names import TARGETS, Release, ReleaseError

ROOT: Final = Path(__file__).parents[2]
CHART: Final = "charts/leaderlease"
FIX_OWNER: Final = "manifests/fix-owner.yaml"
FILE_TIME_S: Final = 1_580_601_600
"""The time of every file in an archive. Hatchling uses the same for the wheel and the sdist."""


def build_package(tree: Path, kind: str, folder: Path) -> Path:
    """Build the ``sdist`` or the ``wheel`` of a source tree with the locked backend, and return its path."""
    run(sys.executable, "-m", "hatchling", "build", f"--target={kind}", f"--directory={folder}", cwd=tree)
    (package,) = folder.glob("leaderlease-*.whl" if kind == "wheel" else "leaderlease-*.tar.gz")
    return package


def archive(folder: Path, file: Path) -> None:
    """Write a compressed archive whose bytes depend only on the names and the content of the folder's files."""
    fixed = ("--sort=name", f"--mtime=@{FILE_TIME_S}", "--owner=0", "--group=0", "--numeric-owner", "--mode=a=rX,u+w")
    run("tar", "--create", "--gzip", *fixed, f"--file={file.absolute()}", folder.name, cwd=folder.parent)


def require_current_locks() -> None:
    """Refuse locks that were made for other ranges than those of the package."""
    for name, text in lock.inputs().items():
        if (lock.FOLDER / f"{name}.in").read_text() != text:
            raise ReleaseError(f"requirements/{name}.in does not match pyproject.toml: run `make lock`")


def copy(release: Release, scratch: Path) -> Path:
    """Copy the files of the sdist, set the version, and return the copy."""
    tree = scratch / "source"
    tree.mkdir()
    run("tar", "--extract", "--strip-components=1", "--file", build_package(ROOT, "sdist", scratch), cwd=tree)
    (tree / "PKG-INFO").unlink()  # Hatchling would take the version from there
    require_tracked(tree, ROOT)
    module = tree / "operator" / "leaderlease" / "version.py"
    module.write_text(re.sub(r"(?m)^__version__ = .*", f'__version__ = "{release.version}"', module.read_text()))
    _run_script(tree, "hack/version.py")
    _run_script(tree, "charts/render.py")
    return tree


def require_tracked(tree: Path, checkout: Path) -> None:
    """Refuse a copy with files that git does not track. They may hold secrets, as a file of chart values does."""
    if not (checkout / ".git").exists():
        return
    copied = {str(path.relative_to(tree)) for path in tree.rglob("*") if path.is_file()}
    if untracked := sorted(copied - set(run("git", "ls-files", "-z", cwd=checkout).split("\0"))):
        raise ReleaseError(
            f"the release would include files that git does not track: {', '.join(untracked)}; "
            "add them with `git add`, list them in .gitignore, or move them away"
        )


def set_registry(release: Release, tree: Path) -> None:
    """Make the chart, the manifests and the examples of a copy name the registry."""
    image = re.compile(rf"(?<![\w/])leaderlease/({'|'.join(TARGETS)})\b")
    readme = tree / CHART / "README.md"
    readme.write_text(readme.read_text().replace(CHART, f"{release.chart} --version {release.version}"))
    for path in (readme, tree / CHART / "values.yaml", tree / FIX_OWNER, *tree.glob("examples/**/*.yaml")):
        path.write_text(image.sub(lambda found: release.repository(found[1]), path.read_text()))
    _run_script(tree, "charts/render.py")


def _run_script(tree: Path, script: str) -> None:
    run("env", f"PYTHONPATH={tree / 'operator'}", sys.executable, "-B", tree / script)
