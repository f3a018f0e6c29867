"""Prepares the copy of the wrapper when the agent's image is built: ``python -m`` this module, with a new folder.

The copy has this interpreter with its loader and libraries, so it needs nothing from the image in which it runs. It has
only compiled modules, because every pod copies it when it starts.
"""

import compileall
import py_compile
import re
import shutil
import subprocess
import sys
import sysconfig
from importlib.resources import files
from pathlib import Path
from typing import Final

from leaderlease.conventions import singleton

HTTP_2: Final = ("h2", "hpack", "hyperframe")
PACKAGES: Final = ("leaderlease", "aiohappyeyeballs", "click", "cronsim", "google_crc32c", "msgspec", "tzdata", *HTTP_2)
"""What the wrapper and the probes import. A contract in ``pyproject.toml`` keeps the other dependencies away."""
UNUSED: Final = (
    # Of the standard library:
    *("*-packages", "config-*", "__pycache__", "test", "_test*", "xx*", "_xx*", "ensurepip", "idlelib", "venv"),
    *(
        "tkinter",
        "_tkinter*",
        "turtle*",
        "pydoc*",
        "_pyrepl",
        "profiling",
        "unittest",
        "xml*",
        "pyexpat*",
        "_elementt*",
    ),
    *("*sqlite3*", "*dbm*", "*curses*", "readline*", "_bz2*", "_lzma*", "_zstd*", "_remote_debugging*"),
    # Of our own package:
    *("bench", "controller", "diagnosis", "endpoint", "node", "plugin", "sidecar", "ui", "*.md"),
)
SCRIPTS: Final = {singleton.WRAPPER: "cli/singleton.pyc", singleton.PROBE: "run/singleton/probe.pyc"}


def export(target: Path) -> None:
    """Write the copy. Any user can read it, and run its interpreter."""
    libraries = target / singleton.LIBRARIES
    modules = libraries / f"python{sysconfig.get_python_version()}"
    binaries = [Path(sys.executable).resolve()]

    def copy(source: str, destination: str) -> None:
        if source.endswith(".so"):
            binaries.append(Path(source))
        shutil.copyfile(source, destination)

    folders = {modules: sysconfig.get_path("stdlib")} | {modules / name: str(files(name)) for name in PACKAGES}
    for destination, source in folders.items():
        shutil.copytree(source, destination, ignore=shutil.ignore_patterns(*UNUSED), copy_function=copy)
    unchecked = py_compile.PycInvalidationMode.UNCHECKED_HASH
    if not compileall.compile_dir(modules, quiet=1, legacy=True, stripdir=str(modules), invalidation_mode=unchecked):
        sys.exit(f"{modules}: a module cannot be compiled")
    for compiled in modules.rglob("*.py"):
        compiled.unlink()
    for name, module in SCRIPTS.items():
        shutil.copyfile(modules / "leaderlease" / module, target / name)

    (target / singleton.STATE).mkdir()
    (target / singleton.INTERPRETER).parent.mkdir()
    shutil.copyfile(binaries[0], target / singleton.INTERPRETER)
    needed = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=True).stdout
    for library in map(Path, dict.fromkeys(re.findall(r"(/\S+) \(0x", needed))):
        is_loader = library.name.startswith("ld-")
        shutil.copyfile(library, target / singleton.LOADER if is_loader else libraries / library.name)
    for path in (target, *target.rglob("*")):
        path.chmod(0o755 if path.is_dir() or path.name == singleton.LOADER else 0o644)


if __name__ == "__main__":
    export(Path(sys.argv[1]))
