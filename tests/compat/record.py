"""Records the interfaces and disks of the newest release: ``PYTHONPATH=tests .venv/bin/python -m compat.record``.

It never overwrites frozen data, and runs only if the working tree matches the release. Afterwards it deletes the
interfaces of the release before, and keeps its stored data.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from compat.promises import FROZEN, PROMISES, interfaces
from compat.record_disks import record_disks
from compat.shapes import with_documented_types
from support.releases import RELEASES, ROOT, Release

PRODUCT = ("operator", "charts", "manifests", "docs")
"""The folders that must match the release commit."""
MAY_GO = "# What release {} offered and this version breaks: one name per line, as a failed test prints it, and why.\n"


def refusal(release: Release, folder: Path) -> str:
    """Return the reason why ``release`` cannot be recorded in ``folder``, or an empty string if it can."""
    if any(folder.glob("*.json")):
        return f"release {release} is recorded already: add the new release to tests/support/releases.py"
    if subprocess.run(["git", "diff", "--quiet", release.commit, "--", *PRODUCT], cwd=ROOT).returncode != 0:
        return f"the working tree is not release {release}: {', '.join(PRODUCT)} must be as in {release.commit[:7]}"
    return ""


def main() -> None:
    release = RELEASES[-1]
    folder = FROZEN / release.name
    if reason := refusal(release, folder):
        sys.exit(reason)
    folder.mkdir(exist_ok=True)
    has_passed = False
    try:
        record_disks(folder)
        PROMISES.is_recording = True
        # The tests run in this process, which has imported their support before pytest could rewrite its asserts.
        arguments = [str(FROZEN.parent), "-W", "ignore::pytest.PytestAssertRewriteWarning"]
        has_passed = pytest.main(arguments) == pytest.ExitCode.OK
    finally:
        if not has_passed:
            for name in ("disk.json", "disk.tar.xz"):
                (folder / name).unlink(missing_ok=True)
    if not has_passed:
        sys.exit("a test has failed, so nothing was recorded")

    found = PROMISES.found
    found["shapes"] = {key: with_documented_types(shape) for key, shape in found["shapes"].items()}
    for area, content in found.items():
        (folder / f"{area}.json").write_text(json.dumps(content, indent=1, sort_keys=True) + "\n")
    (folder / "may_go.txt").write_text(MAY_GO.format(release))
    for path in interfaces(FROZEN / RELEASES[-2].name):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
    print(f"recorded release {release} in {folder.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
