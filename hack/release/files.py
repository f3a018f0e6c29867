"""The files of a release. The same source, registry and version give the same bytes."""

import hashlib
import os
import re
import shutil
from pathlib import Path
from typing import Final

import yaml

from cluster.shell import run
from release import libraries, packages, source
from release.names import TARGETS, Release, ReleaseError

CHECKSUMS: Final = "SHA256SUMS"
NOTES: Final = "release-notes.md"
_PACKAGE: Final = re.compile(r"leaderlease-[^/]*\.(whl|tar\.gz|tgz)")
"""What pip and Helm may have written into the output folder."""


def write(release: Release, tree: Path, folder: Path) -> None:
    """Write all files except the checksums. ``tree`` comes from ``source.copy``, and names the registry afterwards."""
    source.build_package(tree, "sdist", folder)
    source.build_package(tree, "wheel", folder)
    libraries.write(release, tree, folder)
    source.set_registry(release, tree)
    _package_chart(tree, folder)
    _write_manifests(release, tree, folder)
    _write_examples(tree, folder)
    _write_notes(release, tree, folder)
    for target in TARGETS:
        (folder / release.package_list(target)).write_text(packages.describe(release, tree, target))


def _package_chart(tree: Path, folder: Path) -> None:
    chart = tree / source.CHART
    shutil.copy(tree / "LICENSE", chart)
    for path in chart.rglob("*"):
        os.utime(path, (source.FILE_TIME_S, source.FILE_TIME_S))
    run("helm", "package", chart, "--destination", folder)


def _write_manifests(release: Release, tree: Path, folder: Path) -> None:
    names = yaml.safe_load((tree / "manifests" / "kustomization.yaml").read_text())["resources"]
    # The comment at the top of each file is for those who edit the source.
    texts = (re.sub(r"\A(#.*\n|---\n)*", "", (tree / "manifests" / name).read_text()) for name in names)
    heading = f"# LeaderLease {release.version}: kubectl apply -f install.yaml\n"
    (folder / "install.yaml").write_text(heading + "---\n".join(texts))
    patch = (tree / source.FIX_OWNER).read_text()
    (folder / "fix-owner.yaml").write_text(patch.replace(source.FIX_OWNER, "fix-owner.yaml"))
    # Not a part of install.yaml, which also installs on Kubernetes 1.29.
    policy = (tree / "manifests" / "seal-policy.yaml").read_text()
    heading = f"# LeaderLease {release.version}: kubectl apply -f seal-policy.yaml\n"
    (folder / "seal-policy.yaml").write_text(heading + re.sub(r"\A(#.*\n)*", "", policy))


def _write_examples(tree: Path, folder: Path) -> None:
    """Write the folder, and an archive of it because a GitHub release cannot hold folders."""
    examples = shutil.copytree(tree / "examples", folder / "examples")
    libraries.add_to_examples(tree, examples)
    source.archive(examples, folder / "examples.tar.gz")


def _changes(release: Release, tree: Path) -> str:
    """Return what the changelog says about a version, or an empty string."""
    section = rf"(?ms)^## {re.escape(release.final_version)}\n(.*?)(?=^## |\Z)"
    found = re.search(section, (tree / "CHANGELOG.md").read_text())
    return found[1].strip() if found else ""


def _write_notes(release: Release, tree: Path, folder: Path) -> None:
    install = f"helm install leaderlease {release.chart} --version {release.version}"
    paragraphs = (
        f"```sh\n{install} -n leaderlease-system --create-namespace --wait\n```",
        "Images: " + ", ".join(f"`{release.image(target)}`" for target in TARGETS),
        _changes(release, tree),
    )
    (folder / NOTES).write_text("\n\n".join(filter(None, paragraphs)) + "\n")


def require_replaceable(output: Path) -> None:
    """Refuse an output folder that holds anything but the files of a release."""
    refusal = f"DIST: invalid value {str(output)!r}: must be a new folder, or one with only the files of a release"
    if output.exists() and not output.is_dir():
        raise ReleaseError(f"{refusal}, but it is a file")
    checksums = output / CHECKSUMS
    listed = re.findall(r"(?m)^\w+  (.*)", checksums.read_text(errors="replace")) if checksums.exists() else []
    ours = {CHECKSUMS, *listed} if any(map(_PACKAGE.fullmatch, listed)) else set()
    for path in output.rglob("*"):
        name = str(path.relative_to(output))
        if (path.is_symlink() or not path.is_dir()) and name not in ours and not _PACKAGE.fullmatch(name):
            raise ReleaseError(f"{refusal}, but it holds {name!r}")


def deliver(folder: Path, output: Path) -> None:
    """Add the checksums, and replace the content of the output folder with the finished files."""
    lines = (
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.relative_to(folder)}\n"
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    )
    checksums = "".join(lines)
    require_replaceable(output)
    output.mkdir(parents=True, exist_ok=True)
    for path in output.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        elif path.name != CHECKSUMS:
            path.unlink()
    # Written first, so that an interrupted copy fails its check and the next run may replace it.
    (output / CHECKSUMS).write_text(checksums)
    shutil.copytree(folder, output, dirs_exist_ok=True)
