"""Builds a program in Go, Node.js or Java against its library."""

import os
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from support.manual import ROOT
from support.prerequisites import require

DRIVERS = Path(__file__).parent / "drivers"
SOURCES = {"go": "main.go", "node": "driver.mjs", "java": "Driver.java"}
LANGUAGES = list(SOURCES)
GO_MODULE = "leaderlease.dev/leaderlease"
# The user may have no home directory.
GO_VARIABLES = {"GOCACHE": str(ROOT / "build" / "go-cache"), "GOPATH": str(ROOT / "build" / "go")}


def build_driver(language: str, folder: Path, library: Path | None = None) -> list[str]:
    """Return the command that runs a driver. ``library`` replaces the one of the checkout."""
    return build(language, (DRIVERS / language / SOURCES[language]).read_text(), folder, library)


def build(language: str, source: str, folder: Path, library: Path | None = None, *, is_test: bool = True) -> list[str]:
    """Build a program in an empty folder, and return the command that runs it. A benchmark needs default options."""
    require(shutil.which(language), f"no {language} (the libraries need Go 1.27, Node.js 26, and JDK 25 with Maven)")
    file = folder / SOURCES[language]
    file.write_text(source)
    return {"go": _go, "node": _node, "java": _java}[language](file, library or ROOT / "clients" / language, is_test)


def _go(file: Path, library: Path, is_test: bool) -> list[str]:
    """A program with a data race exits with 66 at once."""
    require(shutil.which("gcc"), "no gcc, which Go's race detector needs")
    shutil.copy(DRIVERS / "go" / "go.mod", file.parent)
    for command in (["mod", "edit", f"-replace={GO_MODULE}={library}"], ["build", f"-race={is_test}", "-o", "program"]):
        subprocess.run(["go", *command], cwd=file.parent, env=os.environ | GO_VARIABLES, check=True)
    return ["env", "GORACE=halt_on_error=1 atexit_sleep_ms=0", str(file.with_name("program"))]


def _node(file: Path, library: Path, _is_test: bool) -> list[str]:
    (file.parent / "node_modules").mkdir()
    (file.parent / "node_modules" / "leaderlease").symlink_to(library)
    return ["node", str(file)]


def _java(file: Path, library: Path, is_test: bool) -> list[str]:
    path = os.pathsep.join([str(file.parent), _java_dependencies()])
    subprocess.run(["javac", "-cp", path, "-d", file.parent, file, *library.glob("src/main/**/*.java")], check=True)
    quick_start = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"] if is_test else []
    return ["java", *quick_start, "-cp", path, file.stem]


@cache
def _java_dependencies() -> str:
    require(shutil.which("mvn"), "no Maven")
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath"
    with tempfile.NamedTemporaryFile("r") as output:
        subprocess.run(["mvn", "-q", f"-Dmdep.outputFile={output.name}", goal], cwd=ROOT / "clients/java", check=True)
        return Path(output.name).read_text()
