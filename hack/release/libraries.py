"""The packages of the libraries for Go, Node.js and Java. The jar has the same bytes only with the same JDK."""

import shutil
import tempfile
from pathlib import Path
from typing import Final

from cluster.shell import run
from release import source
from release.names import Release

GO_FOLDER: Final = "leaderlease-go"
"""The folder of the Go module in a user's project."""


def write(release: Release, tree: Path, folder: Path) -> None:
    """Write the packages. They are built in a copy, because ``tree`` is also the context of the images."""
    with tempfile.TemporaryDirectory() as scratch:
        clients = shutil.copytree(tree / "clients", Path(scratch, "clients"))
        run("chmod", "-R", "a=rX,u+w", clients)  # npm and Maven record the modes of files

        module = (clients / "go").rename(clients / GO_FOLDER)
        source.archive(module, folder / f"{GO_FOLDER}-{release.version}.tar.gz")

        run("npm", "pack", "--offline", f"--cache={scratch}/npm", cwd=clients / "node")
        built = f"leaderlease-{release.version}"  # in the release, the chart has this name
        shutil.copy(clients / "node" / f"{built}.tgz", folder / f"leaderlease-node-{release.version}.tgz")

        java, name = clients / "java", f"leaderlease-java-{release.version}"
        maven = "mvn --batch-mode --quiet resources:resources compiler:compile jar:jar"
        run("sh", "-c", f"umask 022 && {maven}", cwd=java)
        shutil.copy(java / "target" / f"{built}.jar", folder / f"{name}.jar")
        shutil.copy(java / "pom.xml", folder / f"{name}.pom")


def add_to_examples(tree: Path, examples: Path) -> None:
    """Give the Go example its own copy of the module. In the checkout, it uses the one in ``clients``."""
    shutil.copytree(tree / "clients" / "go", examples / "go" / GO_FOLDER)
    manifest = examples / "go" / "go.mod"
    manifest.write_text(manifest.read_text().replace("../../clients/go", f"./{GO_FOLDER}"))
