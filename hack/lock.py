"""Writes the lock files in ``requirements/`` from pyproject.toml. ``make lock`` runs it.

Each NAME.txt is compiled from a NAME.in, which repeats a part of pyproject.toml. Dependabot needs these files: without
them, it changes one pinned version at a time and does not resolve the others again.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).parents[1]
FOLDER: Final = ROOT / "requirements"
HEADER: Final = "# Written from pyproject.toml by `make lock`: do not edit."
RESOLVE_TIMEOUT_S: Final = 600


def _read_project() -> dict[str, Any]:
    return tomllib.loads((ROOT / "pyproject.toml").read_text())


def _extend(name: str) -> list[str]:
    """Return the lines that include the packages of another lock, in the same versions."""
    return [f"-r {name}.in", f"-c {name}.txt"]


def inputs() -> dict[str, str]:
    """Return the text of each NAME.in. A lock comes after those that it extends."""
    settings = _read_project()
    extras, groups = settings["project"]["optional-dependencies"], settings["dependency-groups"]
    added = {name: [line for line in lines if not line.startswith("leaderlease[")] for name, lines in extras.items()}
    lines = {
        "build": [*settings["build-system"]["requires"], *groups["editable"]],
        "agent": [*settings["project"]["dependencies"], *added["node"]],
        "operator": [*_extend("agent"), *added["operator"]],
        "test": [*_extend("build"), *_extend("operator"), *added["test"]],
        "dev": [*_extend("test"), *added["dev"]],
        "tools": groups["tools"],
        "site": groups["site"],
    }
    return {name: "\n".join([HEADER, *content, ""]) for name, content in lines.items()}


def _compile(name: str, folder: Path, upgrades: list[str]) -> None:
    oldest_python = _read_project()["project"]["requires-python"].removeprefix(">=")
    # Dependabot reads these options from the first lines of the lock.
    options = ["--universal", f"--python-version={oldest_python}", "--generate-hashes", f"--output-file={name}.txt"]
    command = ["uv", "pip", "compile", *options, f"{name}.in"]
    environ = {"UV_SYSTEM_CERTS": "1", **os.environ, "UV_CUSTOM_COMPILE_COMMAND": " ".join(command)}
    done = subprocess.run(
        [sys.executable, "-m", *command, "--quiet", *upgrades], cwd=folder, env=environ, timeout=RESOLVE_TIMEOUT_S
    )
    if done.returncode:
        raise SystemExit(f"cannot resolve requirements/{name}.txt; no lock was changed")


def _require_locked(packages: list[str], folder: Path) -> None:
    """Refuse a package that is in no lock, which uv would ignore."""
    known = {name for path in folder.glob("*.txt") for name in re.findall(r"(?m)^(\S+)==", path.read_text())}
    for package in packages:
        name = re.split(r"[^\w.-]", package)[0]
        if re.sub(r"[-_.]+", "-", name).lower() not in known:
            raise SystemExit(f"PACKAGES: invalid value {package!r}: must be a package in requirements/")


def main() -> None:
    """Renew all locks, or none if one of them cannot be resolved. The variable PACKAGES limits the upgrade."""
    packages = os.environ.get("PACKAGES", "").split()
    upgrades = [f"--upgrade-package={package}" for package in packages] or ["--upgrade"]
    with tempfile.TemporaryDirectory() as scratch:
        folder = shutil.copytree(FOLDER, Path(scratch, FOLDER.name))
        for name, text in inputs().items():
            (folder / f"{name}.in").write_text(text)
            _compile(name, folder, upgrades)
        _require_locked(packages, folder)
        for new in sorted(folder.iterdir()):
            path = FOLDER / new.name
            if not path.exists() or path.read_bytes() != new.read_bytes():  # make installs again after each write
                path.write_bytes(new.read_bytes())
                print(f"wrote {path.relative_to(ROOT)}", file=sys.stderr)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit("interrupted")
